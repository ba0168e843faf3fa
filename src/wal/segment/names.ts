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
  return `${String(number).padStart(10, '0')}.segment`;
}
