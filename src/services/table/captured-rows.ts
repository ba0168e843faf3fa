// Lets the snapshot writer read a capture (a quick copy of a state, see `capture.ts`) instead of
// the live value, with the same bytes as the result. The two number their rows differently: a
// capture has a row for every reference, and the snapshot's table has one for every object. So this
// file must recognise the references that lead to the same object.
//
// Remembering all objects by identity would take too much heap. So, as in `row-numbers.ts`, a first
// pass counts the *fingerprints* (shallow hashes) of all rows. Only an object whose fingerprint
// occurs more than once, a *look-alike*, can be shared and is remembered. The fingerprints are
// those of the captured cells, because the objects change meanwhile. A row's *head* is its
// metadata, or the number of an earlier row of the same object.

import { Integers, Items, ObjectTable } from '../data/long-lists.ts';
import {
  batchLength,
  isBytes,
  NotDataError,
  type Protection,
  type Row,
  rowAtOnce,
} from '../data/rows.ts';
import { pause, type Steps, stepWork, withoutBytes } from '../data/steps.ts';
import type { Capture, Head } from './capture.ts';
import { FingerprintCounts, Fingerprints, sampleLength } from './fingerprints.ts';
import { firstCountMax, type Rows } from './row-numbers.ts';
import { tableOf, type WrittenTable } from './writer.ts';

/**
 * The table that `tableOf` would have given at the time of the capture.
 *
 * @throws NotDataError with the path
 */
export function* capturedTableOf(capture: Capture): Steps<WrittenTable> {
  const rows = new CapturedRows(capture);
  const root = capture.objects.at(0);
  // A capture does not validate plain objects, so `countSteps` does, on the live objects. One of
  // them may have stopped being data only after a command removed it from the state. So if one
  // fails, walk the live value, which throws only if the problem is real.
  if (!(yield* rows.countSteps())) yield* withoutBytes(tableOf(root));
  return yield* tableOf(root, rows);
}

class CapturedRows implements Rows {
  readonly objects: Items<object> = new Items();
  readonly #capture: Capture;
  /** By row of the table: the row of the capture. */
  readonly #captureRows = new Integers();
  /** By row of the capture. */
  readonly #fingerprints = new Integers();
  readonly #counts = new FingerprintCounts();
  readonly #sameFingerprint = new ObjectTable<number>('inSteps');
  /** Rows of the capture: the one that is being written, and the target of its next reference. */
  #captureRow = 0;
  #target = 0;

  constructor(capture: Capture) {
    this.#capture = capture;
  }

  /**
   * How many objects a snapshot without a capture would have to remember. The estimate of the heap
   * that the state needs is based on this.
   */
  get rememberedCount(): number {
    return firstCountMax + this.#sameFingerprint.size;
  }

  get workCount(): number {
    return this.#sameFingerprint.workCount + 8 * this.objects.takenCount;
  }

  /** Counts all fingerprints. @returns whether the captured plain objects are still valid data */
  *countSteps(): Steps<boolean> {
    const { heads, objects } = this.#capture;
    const fingerprints = new Fingerprints(new Map());
    let areData = true;
    for (let captureRow = 0, work = 0; captureRow < heads.length; captureRow++) {
      const head = heads.at(captureRow);
      const isRepeated = typeof head === 'number';
      const fingerprint = isRepeated
        ? this.#fingerprints.at(head)
        : fingerprints.fingerprintOf(this.#sampleAt(captureRow, head));
      this.#fingerprints.push(fingerprint);
      this.#counts.add(fingerprint);
      const keys = isRepeated ? undefined : head.keys;
      if (keys !== undefined) areData &&= isData(objects.at(captureRow));
      work += 4 + 2 * (keys?.length ?? sampleLength);
      if (work < 2 * stepWork) continue;
      work = 0;
      yield pause;
    }
    return areData;
  }

  numberOf(object: object): number {
    const captureRow = this.#target++;
    const fingerprint = this.#fingerprints.at(captureRow);
    const next = this.objects.length;
    // `add` returns the count so far. If it is 1, no other reference leads to this object.
    if (this.#counts.add(fingerprint) !== 1) {
      const known = this.#sameFingerprint.get(object, fingerprint);
      if (known !== undefined) return known;
      this.#sameFingerprint.add(object, next, fingerprint);
    }
    this.objects.push(object);
    const head = this.#capture.heads.at(captureRow);
    this.#captureRows.push(typeof head === 'number' ? head : captureRow);
    return next;
  }

  rowOf(): Row {
    const { firstCells, firstTargets, cells } = this.#capture;
    const captureRow = this.#captureRows.at(this.objects.takenCount - 1);
    this.#captureRow = captureRow;
    this.#target = firstTargets.at(captureRow);
    const { kind, keys } = this.#head;
    const from = firstCells.at(captureRow);
    if (keys !== undefined) {
      const pairs: unknown[] = [];
      for (let at = 0; at < keys.length; at++) pairs.push(keys[at], cells.at(from + at));
      return { kind, cells: pairs, rest: undefined };
    }
    const end = isBytes(kind) ? from : firstCells.at(captureRow + 1);
    return end - from > batchLength
      ? { kind, cells: [], rest: batchesOf(cells, from, end) }
      : { kind, cells: cells.slice(from, end), rest: undefined };
  }

  protectionOf(): Protection | undefined {
    return this.#head.protection;
  }

  bytesOf(): Uint8Array {
    return this.#capture.cells.at(this.#capture.firstCells.at(this.#captureRow)) as Uint8Array;
  }

  get #head(): Head {
    return this.#capture.heads.at(this.#captureRow) as Head;
  }

  /** What stands for an object in its fingerprint. */
  #sampleAt(captureRow: number, { kind }: Head): object {
    const { cells, firstCells } = this.#capture;
    const from = firstCells.at(captureRow);
    if (isBytes(kind)) return cells.at(from) as Uint8Array;
    return cells.slice(from, Math.min(firstCells.at(captureRow + 1), from + sampleLength));
  }
}

function isData(object: object): boolean {
  try {
    rowAtOnce(object, new Map());
    return true;
  } catch (error) {
    if (error instanceof NotDataError) return false;
    throw error;
  }
}

function* batchesOf(
  cells: Items<unknown>,
  from: number,
  end: number,
): Generator<unknown[], undefined> {
  for (let at = from; at < end; at += batchLength)
    yield cells.slice(at, Math.min(end, at + batchLength));
}
