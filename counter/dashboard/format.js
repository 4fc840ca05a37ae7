// Numbers and durations as text. A count is a Number, or a BigInt if it is too large for one.

export const formatCount = count => count.toLocaleString("en");
export const formatList = items => new Intl.ListFormat("en").format(items);
export const capitalize = text => text[0].toUpperCase() + text.slice(1);

/** Return "1 counter" or "1,200 counters". */
export const pluralize = (count, noun) => `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;

/** Return a rounded number, such as "12.3K". */
export function formatCompact(number) {
  const notation = Math.abs(number) < 1e15 ? "compact" : "scientific";
  return number.toLocaleString("en", {notation, maximumSignificantDigits: 3});
}

/** Return a duration in its largest unit, such as "3 min". */
export function formatDuration(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [length, unit] = units.find(([length]) => seconds >= length) ?? [1, "s"];
  return `${Math.floor(seconds / length)}\u00a0${unit}`;
}
