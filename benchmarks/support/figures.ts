// How benchmarks print their figures.

/** A cell of a table; a dash for a figure that is not known. */
export function shown(value: number | string): string {
  if (typeof value === 'string') return value;
  return Number.isFinite(value) ? value.toLocaleString('en', { maximumFractionDigits: 5 }) : '–';
}

export function markdownOf(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [head, head.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n');
}
