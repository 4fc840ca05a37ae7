// Finds the counters that the user means by the text in the filter.
//
// Users type a name as they see it, but the page shows "caf%C3%A9" as "café", and a tile lists
// "views/blog/a" as "blog/a". The node matches only stored names, so the page asks it for each
// pattern that the text may stand for.

import {BAD_REQUEST} from "dashboard/api.js";
import {Group} from "dashboard/groups.js";

const NOT_ALLOWED = "/problems/not-allowed";

// Splits a filter before a suffix such as @1d or @1d:unique. Any other @ is part of the name.
const BEFORE_SUFFIX = /(?=@\d[\w:*]*$)/;

// The characters that a name may store as escapes, depending on the program that wrote it. A final
// % stays as it is, because it also matches the start of its own escape, %25.
const ESCAPED_CHARACTERS = [
  /@/gu, // every program, since a name cannot contain an @
  /@|%(?!$)/gu, // the Python client and count_views.js
  /[^!-~]|@|%(?!$)/gu, // the path of a URL
  /[^\w.~*/!'()%-]|%(?!$)/gu, // JavaScript's encodeURIComponent()
  /[^\w.~*/%-]|%(?!$)/gu, // Python's quote()
];
// Each slash that may be an escape doubles the number of requests, so only the last few are tried.
const MAX_ESCAPED_SLASHES = 3;

// The page repeats its search on every poll. If the latest search found nothing, this has its filter
// and the number of such searches in a row.
let misses = {filter: null, count: 0};

/**
 * Return {groups, hasMore}, with a group for each first segment and width that a filter finds.
 * Throws ApiError.
 */
export async function loadGroups(get, filter, limit) {
  const missCount = filter === misses.filter ? misses.count : 0;

  const searches = [];
  for (const patterns of listSearches(filter, missCount)) {
    const search = await runSearch(get, patterns, limit);
    if (search.groups.length > 0) {
      misses = {filter, count: 0};
      return search;
    }
    searches.push(search);
  }

  misses = {filter, count: missCount + 1};
  const [asTyped] = searches;
  if (asTyped.refusal) throw asTyped.refusal;
  return asTyped;
}

/** Return the searches for a filter, with the most literal one first. Each is a list of patterns. */
function listSearches(filter, missCount) {
  const [text, suffix = ""] = filter.split(BEFORE_SUFFIX);
  const ending = suffix || (text.endsWith("*") ? "" : "*");
  const spellings = new Set(ESCAPED_CHARACTERS.map(set => text.replace(set, percentEncode)));
  const patterns = [...spellings].map(spelling => spelling + ending);

  // Slashes have dozens of spellings, which is too many for every poll. So after a miss, each poll
  // tries only the next one, and a name that is counted later still turns up.
  const respelled = patterns.flatMap(escapeSlashes);
  const isDue = (_pattern, index) => missCount === 0 || index === missCount % respelled.length;

  const searches = [patterns, respelled.filter(isDue)];
  if (patterns[0].startsWith("*")) return searches;
  return searches.flatMap(search => [search, search.map(pattern => `*/${pattern}`)]);
}

function percentEncode(character) {
  const toEscape = byte => `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  return Array.from(new TextEncoder().encode(character), toEscape).join("");
}

/** Return the other spellings of a pattern's slashes: "a%2Fb/c", "a/b%2Fc" and so on for "a/b/c". */
function escapeSlashes(pattern) {
  const segments = pattern.split("/");
  const lastSegments = segments.splice(Math.max(1, segments.length - MAX_ESCAPED_SLASHES));

  let spellings = [segments.join("/")];
  for (const segment of lastSegments) {
    spellings = spellings.flatMap(start => [`${start}/${segment}`, `${start}%2F${segment}`]);
  }
  return spellings.filter(spelling => spelling !== pattern);
}

/**
 * Return {groups, hasMore, refusal} for the counters that match any of some patterns.
 *
 * One spelling may be too long while another is the right one, so `refusal` is the node's ApiError
 * only if all of the patterns are invalid. A pattern outside the token's prefixes merely finds
 * nothing: "acme" is outside tokens/, but the user may mean tokens/acme.
 */
async function runSearch(get, patterns, limit) {
  const refusals = [];
  const list = async (match, index) => {
    try {
      return await get("counts", {match, by: 1, limit});
    } catch (error) {
      if (error.problem?.type === NOT_ALLOWED && match !== "*") return {counts: {}, next: null};
      if (error.status !== BAD_REQUEST) throw error;
      refusals[index] = error;
      return null;
    }
  };

  const listings = (await Promise.all(patterns.map(list))).filter(Boolean);
  return {
    groups: listings.flatMap(({counts}) => Object.keys(counts).map(Group.fromListing)),
    hasMore: listings.some(({next}) => next !== null),
    refusal: listings.length === 0 ? refusals[0] : null,
  };
}
