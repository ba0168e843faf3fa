// A command's schema may convert its input, say from euros to cents. If the command passes that
// value on in a message (a command for another key or service), the receiver's schema may convert
// it again. To notice that, `conversions.ts` needs the input of the sending command: the message's
// origin. This file remembers it for each unsent message of a replica.
//
// The journal, which stores the unsent messages under their positions, cannot hold the input,
// because replicas of 0.12.0 must store the same bytes. So it is taken from the entries
// as they are applied, and a message from a snapshot has no origin.

import type { CommittedEntry } from '../../../ports/state-machine.ts';
import { decodeCall, decodeValue, inputAt } from '../formats.ts';
import type { Parsed } from '../message-formats.ts';
import type { JournalTable } from '../store.ts';
import type { Version } from '../versions.ts';

/** A command that has got its input from a schema. */
export interface Origin {
  readonly version: Version;
  readonly command: string;
  readonly timestamp: CommittedEntry['timestamp'];
  /**
   * The entry of its call, or the encoded input of its message. It stays encoded, because the
   * command may change the decoded value.
   */
  readonly encodedInput: Uint8Array | string;
}

export const originLimits = {
  /**
   * How much longer than its message an input may be. A longer input is not remembered, so the
   * journal's bound also limits the memory that the origins take.
   */
  surplusMax: 1_024,
  /** The origins of delivered messages are swept out only once there are this many origins. */
  sweptCountMin: 1_024,
} as const;

export class Origins {
  /** By the positions of the messages. */
  readonly #byPosition = new Map<number, Origin>();
  #nextSweepSize: number = originLimits.sweptCountMin;

  get size(): number {
    return this.#byPosition.size;
  }

  /** Called after the message was appended to the journal. */
  record(
    journal: JournalTable,
    { position, input }: Pick<Parsed, 'position' | 'input'>,
    origin: Origin,
  ): void {
    const { encodedInput } = origin;
    if (encodedInput.length > input.length + originLimits.surplusMax) return;
    // An entry's bytes are a view into a larger buffer of the log. A copy lets that buffer be
    // freed.
    const copy = typeof encodedInput === 'string' ? encodedInput : new Uint8Array(encodedInput);
    this.#byPosition.set(position, { ...origin, encodedInput: copy });
    if (this.#byPosition.size >= this.#nextSweepSize) this.#sweep(journal);
  }

  /**
   * After a merge or a restore, another message may have the same position, so the timestamp must
   * match too.
   */
  originOf({ position, timestamp }: Parsed): Origin | undefined {
    const origin = this.#byPosition.get(position);
    return origin?.timestamp === timestamp ? origin : undefined;
  }

  #sweep(journal: JournalTable): void {
    const unsent = new Set(
      Array.from(journal.recordsAfter(0, 'message'), ({ position }) => position),
    );
    for (const position of this.#byPosition.keys())
      if (!unsent.has(position)) this.#byPosition.delete(position);
    this.#nextSweepSize = this.#byPosition.size + Math.max(originLimits.sweptCountMin, unsent.size);
  }
}

/** The parsed input that the sending command received. */
export function inputOf({ encodedInput, version }: Origin): unknown {
  return typeof encodedInput === 'string'
    ? decodeValue(encodedInput)
    : inputAt(decodeCall(encodedInput), version.number);
}
