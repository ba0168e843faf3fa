// Decides from their names which files make up a segment store, and in which order: the segments,
// and the tombstones (`tombstone.ts`) that stand for removed segments between them. Opening
// (`open.ts`) and `wal verify` (`reader.ts`) both use it.

import { type SegmentRange, segmentNumberOf, tombstoneRangeOf } from './names.ts';

/** The file of a segment, or a tombstone. */
export interface StreamFile extends SegmentRange {
  readonly name: string;
  readonly isTombstone: boolean;
}

export interface Layout {
  /** Oldest first. A number that they skip belongs to a lost file. */
  readonly stream: readonly StreamFile[];
  /**
   * What a crash has kept from being removed: the files that a tombstone stands for, and a
   * tombstone that no segment precedes. A tombstone comes before the files that it stands for.
   */
  readonly obsoleteNames: readonly string[];
}

export function layoutOf(names: readonly string[]): Layout {
  const found = names.flatMap((name) => streamFileOf(name) ?? []).sort(byPrecedence);
  const stream: StreamFile[] = [];
  const obsoleteNames: string[] = [];
  let coveredNumber = -1;
  for (const file of found) {
    const isObsolete =
      file.lastNumber <= coveredNumber || (file.isTombstone && stream.length === 0);
    if (isObsolete) obsoleteNames.push(file.name);
    else stream.push(file);
    coveredNumber = Math.max(coveredNumber, file.lastNumber);
  }
  return { stream, obsoleteNames };
}

function streamFileOf(name: string): StreamFile | undefined {
  const number = segmentNumberOf(name);
  if (number !== undefined)
    return { name, firstNumber: number, lastNumber: number, isTombstone: false };
  const range = tombstoneRangeOf(name);
  return range && { name, ...range, isTombstone: true };
}

/** Ascending, and a tombstone before the files that it stands for. */
function byPrecedence(a: StreamFile, b: StreamFile): number {
  return (
    a.firstNumber - b.firstNumber ||
    b.lastNumber - a.lastNumber ||
    Number(b.isTombstone) - Number(a.isTombstone)
  );
}
