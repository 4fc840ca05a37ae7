// What the user's token permits. The node enforces this; the page only hides what would fail.

import {ApiError, FORBIDDEN, parseName, request} from "dashboard/api.js";

const ALL_NAMES = ""; // Every name starts with the empty prefix.

/** Return the Permissions of the user's token. Throws ApiError. */
export async function loadPermissions() {
  const permissions = new Permissions(await request("permissions"));
  if (permissions.readPrefixes.length === 0) {
    throw new ApiError(FORBIDDEN, "this token may not read any counters");
  }
  return permissions;
}

class Permissions {
  /** The argument is the response to GET /permissions. */
  constructor({read, write, count}) {
    this.readPrefixes = read;
    this.writePrefixes = write;
    this.countRules = count;
    this.mayReadAll = read.includes(ALL_NAMES);
    this.mayWriteAll = write.includes(ALL_NAMES);
    this.isReadOnly = write.length === 0 && count.length === 0;
  }

  mayRead(name) {
    return this.readPrefixes.some(prefix => name.startsWith(prefix));
  }

  /** Return whether the user may change a counter in any way, including deleting it. */
  mayWrite(name) {
    return this.writePrefixes.some(prefix => name.startsWith(prefix));
  }

  /** Return whether the user may add 1 to a counter. */
  mayCount(name) {
    return this.mayWrite(name) || this.countRules.some(rule => matchesRule(name, rule));
  }
}

/** Return whether a name has the prefix and the width of a rule such as "shop/@1d". */
function matchesRule(name, rule) {
  const {base: prefix, window} = parseName(rule);
  return name.startsWith(prefix) && parseName(name).window === window;
}
