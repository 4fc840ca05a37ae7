// A group is what a card shows: one counter, such as "visitors@1d:unique", or the counters that
// match a pattern, such as "views/*@1d". Its counters have one width, so they have one total.

import {parseName} from "dashboard/api.js";
import {Width} from "dashboard/periods.js";

const SAMPLE_SIZE = 1000;

export class Group {
  /** `isCounter` is needed because a counter's own name may contain a star. */
  constructor(name, isCounter) {
    const {base, window} = parseName(name);
    this.name = name;
    this.isCounter = isCounter;
    this.base = base;
    this.segments = base.split("/");
    this.width = /^[1-9]\d*(mo|[smhdw])\b/.test(window) ? new Width(window) : null;
    this.isUnique = window.endsWith(":unique");
    this.title = isCounter ? base : base.replace(/\/\*$/, "");
    this.link = isCounter ? {counter: name} : {match: name}; // the view that opens it

    // The API parameters that select it. A star in a first segment is never a wildcard.
    if (isCounter) this.query = {prefix: name, window};
    else if (this.segments[0].includes("*")) this.query = {prefix: `${this.segments[0]}/`, window};
    else this.query = {match: name, window};
  }

  /** Return the group that the node means by a name in its response to `by`. */
  static fromListing(name) {
    return new Group(name, !/\/.*\*(\/|@|$)/.test(name));
  }

  /** Return a member's name without what all members share: "blog/a" for "views/blog/a". */
  shorten({segments}) {
    const shared = this.segments.findIndex(segment => segment.includes("*"));
    return segments.slice(shared).join("/") || "/";
  }
}

/** Return {groups, hasMore}: a group for each first segment and width among the matching names. */
export async function loadGroups(get, filter, limit) {
  const match = /@|\*$/.test(filter) ? filter : `${filter}*`;
  const {counts, next} = await get("counts", {match, by: 1, limit});
  return {groups: Object.keys(counts).map(Group.fromListing), hasMore: next !== null};
}

/** Return the segments by which a report's rows can be grouped, each as {position, example}. */
export async function loadSplits(get, {group, total}) {
  const query = {...group.query, ...total.query, order: "value", limit: SAMPLE_SIZE};
  const {counts} = await get("counts", query);
  const examples = [];
  for (const name of Object.keys(counts)) {
    parseName(name).base.split("/").forEach((segment, index) => { examples[index] ||= segment; });
  }
  const varies = index => group.segments[index]?.includes("*") ?? true;
  const splits = examples.map((example, index) => ({position: index + 1, example}));
  return splits.filter(({position}) => varies(position - 1));
}
