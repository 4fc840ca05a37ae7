// The first page: a tile for each segment, so that unrelated counters are never added up.

import {drawTrend} from "dashboard/chart.js";
import {arrange, byId, cloneTemplate, create, setChildren} from "dashboard/dom.js";
import {formatCount} from "dashboard/format.js";
import {DAY_MS} from "dashboard/periods.js";
import {TILES, addLiveCharts, loadReading} from "dashboard/report.js";
import {describeChange, describeSize, showTotal} from "dashboard/summary.js";
import {createLink} from "dashboard/view.js";

/**
 * Return a reading for each segment. One that the node cannot give has a note, but no total.
 * `time` is a promise of the node's time.
 */
export async function loadOverview(get, view, segments, time, history) {
  const load = async segment => loadReading(get, view, segment, segment.width && await time);
  const explain = error => {
    if (error.status !== 400 && error.status !== 503) throw error;
    return {bars: [], caption: "", notes: [error.message]};
  };
  const readings = await Promise.all(segments.map(segment => load(segment).catch(explain)));
  addLiveCharts(history, segments.map(({key}, position) => [key, readings[position]]));
  return readings;
}

export class Overview {
  #tiles = new Map(); // reused, so that an update cannot swallow a click

  show(segments, readings, omitted) {
    const toEntry = ({key}) => [key, this.#tiles.get(key) ?? cloneTemplate("tile")];
    this.#tiles = new Map(segments.map(toEntry));
    const tiles = [...this.#tiles.values()];
    tiles.forEach((tile, position) => fillTile(tile, segments[position], readings[position]));
    arrange(byId("tiles"), tiles);

    const shown = `Showing ${tiles.length} of ${formatCount(tiles.length + omitted)}. `;
    const more = tiles.length < TILES.max
      ? createLink({limit: tiles.length * 4}, {}, "Show more")
      : "Use the filter to find the others.";
    setChildren(byId("more-tiles"), ...omitted > 0 ? [shown, more] : []);
  }
}

function fillTile(tile, segment, reading) {
  const fill = (selector, ...children) => setChildren(tile.querySelector(selector), ...children);
  const {total, span, notes} = reading;
  const {name, window, filter} = segment;
  const target = {prefix: name, ...name.endsWith("/") ? {window} : {counter: filter.prefix}};
  fill("h2", createLink(target, {onclick: () => scroll(0, 0)}, name));
  fill(".size", describeSize(segment, reading.size ?? segment.counters));
  showTotal(tile.querySelector(".total"), total);
  fill(".when", total === undefined ? "" : String(span ?? "All time"));
  fill(".change", ...describeChange(reading).slice(0, 2));
  fill(".notes", ...notes.map(note => create("li", {}, note)));
  drawTrend(tile.querySelector("svg"), reading.bars);
  fill(".caption", reading.caption);

  const hasToday = span?.isRunning && span.width.ms === DAY_MS && span.period.preset !== "today";
  const today = hasToday && reading.windows.find(({index}) => index === span.current);
  const label = today && `Today: ${formatCount(today.value)}`;
  fill(".today", today ? createLink({...target, period: "today"}, {}, label) : "");
}
