// The arithmetic that benchmarks share.

/** The middle value, or the mean of the two in the middle; NaN without values. */
export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const at = (index: number): number => sorted[index] ?? Number.NaN;
  return (at((sorted.length - 1) >> 1) + at(sorted.length >> 1)) / 2;
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

/** Three significant digits, but all of those before the point. */
export function rounded(value: number): number {
  return value >= 1_000 ? Math.round(value) : Number(value.toPrecision(3));
}

/** From the lowest value to the highest, as a share of the median. */
export function spreadOf(values: readonly number[]): string {
  if (values.length < 2) return '–';
  return `${Math.round((100 * (Math.max(...values) - Math.min(...values))) / median(values))} %`;
}
