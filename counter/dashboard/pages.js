// Decides what a view shows: a tile for each group, or the page of one group.

import {ApiError, DEFAULT_NAME} from "dashboard/api.js";
import {createPage, createTile, hasList} from "dashboard/cards.js";
import {styled} from "dashboard/dom.js";
import {Group, loadGroups, loadSplits} from "dashboard/groups.js";
import {Period, parseWallClock} from "dashboard/periods.js";
import {loadReport} from "dashboard/report.js";
import {createLink, createPageLink} from "dashboard/view.js";

const TILES = {initial: 24, max: 384, advice: "Use the filter to find the others."};
const ROWS = {initial: 25, max: 1000, advice: "Download the CSV to see the rest."};
const ROWS_PER_TILE = 8;

const tileOrder = new Set(); // the names of groups, so that no tile moves while the page is open

/** Return a view's `elements`, and its `period` if any of them has one. Throws ApiError. */
export async function loadView(get, view, permissions) {
  if (view.counter || view.match) {
    const group = new Group(view.counter || view.match, view.counter !== "");
    const {period, elements} = await loadPage(get, view, group, permissions);
    const back = styled("p", "back", createPageLink({}, "← Overview"));
    return {period, elements: [back, ...elements]};
  }
  const {groups, hasMore} = await loadGroups(get, view.filter, parseLimit(view, TILES));
  if (groups.length === 0) groups.push(suggestCounter(view, permissions));
  const isOnePlainCounter = groups.length === 1 && groups[0].isCounter && !groups[0].width;
  if (isOnePlainCounter) return loadPage(get, view, groups[0], permissions);
  const {period, elements} = await loadTiles(get, view, groups);
  return {period, elements: hasMore ? [...elements, offerMore(view, TILES)] : elements};
}

async function loadTiles(get, view, groups) {
  const period = await loadPeriod(get, view, groups);
  const load = group => loadReport(get, group, period, {limit: ROWS_PER_TILE});
  const reports = await Promise.all(groups.map(load));
  reports.sort(compareTiles);
  for (const {group} of reports) tileOrder.add(group.name);
  const tiles = new Map(reports.map(report => [report.group.name, createTile(report)]));
  const ordered = [...tileOrder].filter(name => tiles.has(name)).map(name => tiles.get(name));
  return {period, elements: [styled("div", "tiles", ...ordered)]};
}

/** Tiles with a list come first, so that a row's tiles are equally tall. Then larger totals. */
function compareTiles(one, other) {
  if (hasList(one) !== hasList(other)) return hasList(one) ? -1 : 1;
  return Number(other.total?.value ?? 0) - Number(one.total?.value ?? 0);
}

async function loadPage(get, view, group, permissions) {
  const {by} = view;
  const limit = parseLimit(view, ROWS);
  const period = await loadPeriod(get, view, [group]);
  const report = await loadReport(get, group, period, {limit, by});
  const splits = report.rows?.length > 0 ? await loadSplits(get, report) : [];
  const elements = createPage(report, {splits, by, permissions});
  if (report.rows?.length === limit) elements.push(offerMore(view, ROWS));
  return {period, elements};
}

/** Return the chosen period by the node's clock, or null if no group has windows. */
async function loadPeriod(get, view, groups) {
  if (!groups.some(group => group.width)) return null;
  const {local, time_zone} = await get("time");
  return Period.parse(view.period, {now: parseWallClock(local), zone: time_zone});
}

/** Return a counter for the user to try in an empty view. Throws ApiError if there is none. */
function suggestCounter({filter}, {write, mayRead, mayCount}) {
  if (filter) throw new ApiError(404, `no name starts with “${filter}”`);
  const ownNames = write.map(prefix => prefix.replace(/\/$/, "/visits"));
  const name = [DEFAULT_NAME, ...ownNames].find(name => mayRead(name) && mayCount(name));
  if (!name) throw new ApiError(404, "no counters yet");
  return new Group(name, true);
}

function parseLimit(view, {initial, max}) {
  return Math.min(Math.max(parseInt(view.limit) || 0, initial), max);
}

function offerMore(view, limits) {
  const limit = parseLimit(view, limits);
  const offer = limit < limits.max ? createLink({limit: limit * 4}, "Show more") : limits.advice;
  return styled("p", "more", offer);
}
