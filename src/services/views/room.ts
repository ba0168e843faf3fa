// Keeps the views and the notes of one replica's calls from exhausting the heap. The memory guard
// reserves their room as a state grows, but a node may be started on a state that leaves none.

import { isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { Call, Room } from './call.ts';
import { violated } from './rules.ts';

export const roomLimits = {
  /** The views and notes between two looks at the heap. */
  checkedEvery: 8_192,
  /** A command that holds fewer is not what has filled the heap, and goes on. */
  commandCountMin: 262_144,
} as const;

/** Throws MEMORY_FULL unless that many bytes can be allocated. */
type CheckHeap = (imminentBytes: number) => void;

export class HeapRoom implements Room {
  keepsViews = true;
  readonly #checkHeap: CheckHeap;
  #count = 0;
  /** What the memory guard has last reserved, less the views that were kept since. */
  #spareBytes = 0;
  #isExhausted = false;

  constructor(checkHeap: CheckHeap) {
    this.#checkHeap = checkHeap;
  }

  noteReserve(spareBytes: number): void {
    this.#spareBytes = spareBytes;
  }

  take(call: Call, lastingBytes: number): void {
    const isLasting = lastingBytes > 0;
    call.heldCount += 1;
    this.#spareBytes -= lastingBytes;
    // What lasts would add up from call to call.
    const isAdding = isLasting && this.#isExhausted;
    if (++this.#count % roomLimits.checkedEvery !== 0 && !isAdding) return;
    const spareBytes = Math.max(0, this.#spareBytes);
    // A look at a heap that is nearly full costs a collection, so a call asks for the reserve once.
    if (this.keepsViews || call.passing === undefined || call.heldCount <= roomLimits.checkedEvery)
      this.keepsViews = this.#shortageAt(spareBytes) === undefined;
    const isQuery = call.kind === 'query';
    if (!isQuery && call.heldCount < roomLimits.commandCountMin) return;
    if (isQuery && !isLasting && call.heldCount < roomLimits.checkedEvery) return;
    // The tables of the call are about to grow, and a query must leave room for a snapshot.
    const growthBytes = 56 * (call.passing?.size ?? 0) + 12 * call.undos.length;
    const marginBytes = isQuery && isLasting ? spareBytes / 4 : 0;
    const shortage = this.#shortageAt(growthBytes + marginBytes);
    if (isQuery && isLasting) this.#isExhausted = shortage !== undefined;
    if (shortage !== undefined) throw violated(lackOfRoom(call, shortage));
  }

  /** The details of the error, if the bytes do not fit. */
  #shortageAt(bytes: number): object | undefined {
    try {
      this.#checkHeap(bytes);
      return undefined;
    } catch (error) {
      if (isKommanderError(error)) return error.details;
      throw error;
    }
  }
}

/** A replica with a larger heap runs the command, so this one must stop rather than fail it. */
function lackOfRoom({ kind, name }: Call, details: object): Error {
  const advice = 'give the node a larger heap (`--max-old-space-size=MIB` in NODE_OPTIONS)';
  if (kind === 'command')
    return new UntypedKommanderError(
      `the command ${name} uses more of the state than this node has the memory to undo; ${advice}, and restart it. Nothing is lost`,
      { code: 'APPLY_FAILED' },
    );
  return new UntypedKommanderError(
    `${name} reads more of the state than this node has the memory to guard; let it read less, make it a query with \`unguarded: true\`, or ${advice}`,
    { code: 'MEMORY_FULL', details: { ...details, query: name } },
  );
}
