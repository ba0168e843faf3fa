// The names of the files in a segment store.

/** The number of the segment with this file name; undefined for other files. */
export function segmentNumberOf(name: string): number | undefined {
  return /^\d{10}\.segment$/.test(name) ? Number.parseInt(name, 10) : undefined;
}

/** The file of a segment that is no longer needed, kept to be used again. */
export const spareName = 'spare';

/**
 * A short, preallocated file that becomes the next segment if the disk is too full to write to a
 * sparse one.
 */
export const reserveName = 'spare.reserve';

/** Number of the first segment of a new store. */
export const firstNumber = 1;

export function segmentName(number: number): string {
  return `${padded(number)}.segment`;
}

/** A new file until it is complete. */
export const draftName = 'spare.draft';

/** Consecutive segments. Both numbers are inclusive. */
export interface SegmentRange {
  readonly firstNumber: number;
  readonly lastNumber: number;
}

/** The name of the tombstone (`tombstone.ts`) of these segments. */
export function tombstoneName(range: SegmentRange): string {
  return `${padded(range.firstNumber)}-${padded(range.lastNumber)}.tombstone`;
}

/** The segments of the tombstone with this file name; undefined for other files. */
export function tombstoneRangeOf(name: string): SegmentRange | undefined {
  const [, first, last] = /^(\d{10})-(\d{10})\.tombstone$/.exec(name) ?? [];
  if (first === undefined || last === undefined || first > last) return undefined;
  return { firstNumber: Number(first), lastNumber: Number(last) };
}

function padded(number: number): string {
  return String(number).padStart(10, '0');
}
