// Finds the counters that the user means by the text in the filter.
//
// Users type a name as they see it, but the page shows "caf%C3%A9" as "café", and a tile lists
// "views/blog/a" as "blog/a". The node matches only stored names, so the page asks it for each
// pattern that the text may stand for.

import {BAD_REQUEST, FORBIDDEN} from "dashboard/api.js";
import {Group} from "dashboard/groups.js";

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

// The filter of the latest search, if it found nothing. The page repeats that search on every poll,
// so the repeats skip the many spellings of its slashes.
let unmatchedFilter = null;

/**
 * Return {groups, hasMore}, with a group for each first segment and width that a filter finds.
 * Throws ApiError.
 */
export async function loadGroups(get, filter, limit) {
  if (filter !== unmatchedFilter) unmatchedFilter = null;

  const searches = [];
  for (const patterns of listSearches(filter, {isRepeat: unmatchedFilter !== null})) {
    const search = await runSearch(get, patterns, limit);
    if (search.groups.length > 0) return search;
    searches.push(search);
  }

  unmatchedFilter = filter;
  const [asTyped] = searches;
  if (asTyped.refusal) throw asTyped.refusal;
  return asTyped;
}

/** Return the searches for a filter, with the most literal one first. Each is a list of patterns. */
function listSearches(filter, {isRepeat}) {
  const [text, suffix = ""] = filter.split(BEFORE_SUFFIX);
  const ending = suffix || (text.endsWith("*") ? "" : "*");
  const spellings = new Set(ESCAPED_CHARACTERS.map(set => text.replace(set, percentEncode)));
  const patterns = [...spellings].map(spelling => spelling + ending);

  const searches = isRepeat ? [patterns] : [patterns, patterns.flatMap(escapeSlashes)];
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
 * One spelling may be too long, or outside the token's prefixes, while another is the right one. So
 * `refusal` is the node's ApiError only if it has refused all of the patterns.
 */
async function runSearch(get, patterns, limit) {
  const refusals = [];
  const list = async (match, index) => {
    try {
      return await get("counts", {match, by: 1, limit});
    } catch (error) {
      if (error.status !== BAD_REQUEST && error.status !== FORBIDDEN) throw error;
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
