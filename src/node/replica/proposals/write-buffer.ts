// Holds the data of writes until they are appended, and tries to copy it only once. The log stores
// and sends consecutive entries in an encoded form called a run: a header, and then one record for
// each entry, which ends with the entry's data.
//
// `copiedPayload` copies the data of successive writes into a shared block, and leaves room for the
// run's header and for the start of each record. When the writes are appended, `layOutStaged` fills
// in that room, so the block itself becomes their run. That works only for writes that lie side by
// side from the block's beginning, and fill at least half of it. The data of all others is copied a
// second time, into a new run.

import { layOutRun, recordBytes, runHeaderBytes } from '../../../ports/run.ts';
import type { ProposedEntry } from '../../../raft/types.ts';
import { OutgoingPayload, payloadHeadBytes } from '../../shared/index.ts';

const blockBytes = 65_536;
const noBlock = new Uint8Array(0);
let block = noBlock;
let blockUsed = 0;

/** Creates a payload with a copy of `data`, which the caller may change afterwards. */
export function copiedPayload(type: Uint8Array, data: Uint8Array): OutgoingPayload {
  const bytes = recordBytes(payloadHeadBytes(type) + data.length);
  // A large write gets a block of its own.
  if (bytes > blockBytes / 4) {
    const end = runHeaderBytes + bytes;
    return staged(type, data, new Uint8Array(end), end);
  }
  if (blockUsed + bytes > block.length) {
    block = new Uint8Array(blockBytes);
    blockUsed = runHeaderBytes;
  }
  blockUsed += bytes;
  return staged(type, data, block, blockUsed);
}

function staged(
  type: Uint8Array,
  data: Uint8Array,
  target: Uint8Array,
  end: number,
): OutgoingPayload {
  target.set(data, end - data.length);
  const payload = new OutgoingPayload(type, target, end - data.length, end);
  payload.beginsBlock = recordStart(payload) === runHeaderBytes;
  return payload;
}

function recordStart({ end, byteLength }: OutgoingPayload): number {
  return end - recordBytes(byteLength);
}

/** Lays out payloads as one or more runs. */
export function layOutStaged(payloads: readonly OutgoingPayload[]): readonly ProposedEntry[] {
  const runs: ProposedEntry[][] = [];
  let doneCount = 0;
  for (let from = 0; from < payloads.length; from++) {
    if (!(payloads[from] as OutgoingPayload).beginsBlock) continue;
    const adjacent = adjacentFrom(payloads, from);
    const { source, end } = adjacent.at(-1) as OutgoingPayload;
    // An entry keeps its whole block in memory, so a block that is less than half full is copied.
    if (end < source.length / 2) continue;
    if (doneCount < from) runs.push(layOutRun(payloads.slice(doneCount, from)));
    runs.push(layOutInPlace(adjacent, source.subarray(0, end)));
    doneCount = from + adjacent.length;
    // Start a fresh block, so that the next batch can be laid out in place too.
    if (source === block) block = noBlock;
  }
  if (doneCount === 0) return layOutRun(payloads);
  return ([] as ProposedEntry[]).concat(...runs, layOutRun(payloads.slice(doneCount)));
}

function adjacentFrom(
  payloads: readonly OutgoingPayload[],
  from: number,
): readonly OutgoingPayload[] {
  let end = from + 1;
  for (; end < payloads.length; end++) {
    const previous = payloads[end - 1] as OutgoingPayload;
    const next = payloads[end] as OutgoingPayload;
    if (next.source !== previous.source || recordStart(next) !== previous.end) break;
  }
  return payloads.slice(from, end);
}

function layOutInPlace(payloads: readonly OutgoingPayload[], run: Uint8Array): ProposedEntry[] {
  for (const payload of payloads) {
    payload.source = run;
    // A write may be submitted again, but the bytes of a run never change.
    payload.beginsBlock = false;
  }
  return layOutRun(payloads, run);
}
