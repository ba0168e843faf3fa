// The default encoding of states and results. A value either comes back as it was, with its order,
// shared references and cycles, or is refused. Every object is one row of a table, so there is no
// recursion, and equal values give equal bytes. docs/internals/stored-formats.md#typed-machines
// describes the format, and why no library's format is used.

import type { Codec } from '../../ports/state-machine.ts';
import { runSteps, runStepsYielding } from '../data/steps.ts';
import type { ReadTable } from './builder.ts';
import { TableReader } from './reader.ts';
import { smallTableOf, tableOf } from './writer.ts';

/** `encode` throws NotDataError, and `decode` throws MalformedBytesError. Neither pauses. */
export const dataCodec: Codec<unknown> = {
  encode(value) {
    const small = smallTableOf(value);
    if (small !== undefined) return small;
    const pieces = [...tableOf(value)];
    return pieces.length === 1 ? (pieces[0] as Uint8Array) : Buffer.concat(pieces);
  },
  decode(bytes) {
    const reader = new TableReader(bytes.byteLength);
    runSteps(reader.read(bytes));
    return runSteps(reader.end()).value;
  },
};

/** Decodes a table, with turns of the event loop if it is long. @throws MalformedBytesError */
export async function tableIn(
  pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  byteLength: number,
  reader: TableReader = new TableReader(byteLength),
): Promise<ReadTable> {
  for await (const piece of pieces) await runStepsYielding(reader.read(piece));
  return runStepsYielding(reader.end());
}
