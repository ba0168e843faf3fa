// Bounds what one statement holds in memory. node:sqlite keeps the arguments and the result of
// every call into JavaScript until the statement returns, and SQLite may call `random()`, a date
// function or a trigger's listener for each of any number of rows. So these calls are counted here.
//
// There are two bounds. The leader writes one into the log
// (`replica/services/steps/statement-limit.ts`). It is compared with a count that depends only on
// the calls, so every replica fails the same command. The other is this process's own heap. It
// protects against entries that have no bound, as old logs have them, and must never
// become the outcome of a command.

import type { SQLOutputValue } from 'node:sqlite';
import { sizeText } from '../base/wording.ts';
import { collectNow } from '../ports/collections.ts';
import { heapUse, ownHeapLimit } from '../ports/process-limits.ts';

/**
 * What V8 keeps, in bytes. A handle is outside the heap. Logs are replayed with these numbers, so
 * they must never change.
 */
const costs = {
  handlesOfCall: 24,
  handle: 8,
  number: 16,
  bigint: 24,
  string: 24,
  bytes: 200,
  /** What a statement may hold outside the heap, in addition to its bound. */
  outsideAllowance: 268_435_456,
} as const;

export const heapLimits = {
  /** What a node needs without any work. */
  reservedBytes: 41_943_040,
  /** The share of the remaining heap that one statement may hold. */
  statementShare: 0.6,
  statementBytesMin: 4_194_304,
  /** V8 may abort a process whose heap is fuller than this. */
  fullShare: 0.8,
  /** A statement that holds less of the heap is not the reason why it is full. */
  blamedShare: 0.25,
  /** The share of the heap that a statement adds between two looks at it. */
  checkShare: 0.03,
};

/** The limit of this thread's heap, which never changes. */
export const heapBytesMax: number = ownHeapLimit();

/** The bound that this node writes into the log while it leads. */
export function ownStatementBytesMax(): number {
  const { reservedBytes, statementShare, statementBytesMin } = heapLimits;
  return Math.max(statementBytesMin, Math.floor(statementShare * (heapBytesMax - reservedBytes)));
}

/** A statement holds more than this process can afford. Other replicas may have enough. */
export class HeapShortage extends Error {}

const advice =
  'Each call of random(), randomblob() or a date function, and each changed row, holds memory until its statement ends. Divide the rows among several statements, as with WHERE id BETWEEN ? AND ?, or raise --max-old-space-size';

/** Counts what the running statement of one connection holds. */
export class StatementMemory {
  #bytesMax = Infinity;
  #heapBytes = 0;
  #outsideBytes = 0;
  #checkedBytes = 0;
  /** By function. A result that is given again is the same object, and costs nothing. */
  readonly #lastResults = new Map<string, SQLOutputValue>();

  /** @param bytesMax the bound from the log, if the statement has one */
  begin(bytesMax: number = Infinity): void {
    this.#bytesMax = bytesMax;
    if (this.#outsideBytes === 0) return;
    [this.#heapBytes, this.#outsideBytes, this.#checkedBytes] = [0, 0, 0];
    this.#lastResults.clear();
  }

  /**
   * @param result undefined if all calls share one object for it
   * @throws RangeError on all replicas; HeapShortage
   */
  addCall(name: string, values: readonly SQLOutputValue[], result?: SQLOutputValue): void {
    this.#outsideBytes += costs.handlesOfCall;
    for (const value of values) this.#addValue(value);
    if (result !== undefined && result !== this.#lastResults.get(name)) {
      this.#lastResults.set(name, result);
      this.#addValue(result);
    }
    this.#check();
  }

  /**
   * Counts a changed row as if it were staged (`trigger-calls.ts`), because replicas need not agree
   * on that. @throws as `addCall`
   */
  addRow(): void {
    this.#outsideBytes += costs.handlesOfCall + costs.handle;
    this.#check();
  }

  #addValue(value: SQLOutputValue): void {
    this.#outsideBytes += costs.handle;
    if (typeof value === 'string') this.#heapBytes += costs.string + value.length;
    else if (typeof value === 'bigint') this.#heapBytes += costs.bigint;
    // A small integer fits into its handle.
    else if (typeof value === 'number') this.#heapBytes += value === (value | 0) ? 0 : costs.number;
    else if (value !== null) {
      this.#heapBytes += costs.bytes;
      this.#outsideBytes += value.length;
    }
  }

  #check(): void {
    const heldBytes = this.#heapBytes + Math.max(0, this.#outsideBytes - costs.outsideAllowance);
    if (heldBytes > this.#bytesMax)
      throw new RangeError(
        `the statement needs more than ${sizeText(this.#bytesMax)} of memory, and has changed nothing. ${advice}`,
      );
    if (heldBytes - this.#checkedBytes < heapLimits.checkShare * heapBytesMax) return;
    this.#checkedBytes = heldBytes;
    const isBlamed = this.#heapBytes > heapLimits.blamedShare * heapBytesMax;
    if ((isBlamed && isHeapFull()) || heldBytes > heapBytesMax)
      throw new HeapShortage(
        `a statement needs more than this node's heap of ${sizeText(heapBytesMax)}. ${advice}`,
      );
  }
}

/** Only a collection shows how much of the heap is garbage. */
function isHeapFull(): boolean {
  const seemsFull = (): boolean => heapUse().usedBytes > heapLimits.fullShare * heapBytesMax;
  if (!seemsFull()) return false;
  collectNow('all');
  return seemsFull();
}
