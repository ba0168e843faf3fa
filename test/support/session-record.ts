// What one member of a cluster got and said in one session, byte by byte, as a file: one JSON
// object per line, in the order in which it happened. `scripts/record-session.ts` makes such files;
// tests play them to later versions of this program.

import { readFileSync, writeFileSync } from 'node:fs';
import type { IncomingHttpHeaders } from 'node:http2';
import { utf8Bytes } from '../../src/base/bytes.ts';
import type { KommanderNode, PartitionStatus } from '../../src/node/shared/api/node.ts';
import type { Frame, FrameItem, NodeId } from '../../src/ports/transport.ts';
import { plainFrame } from '../../src/testing/contracts/transport/sample-frames.ts';
import { FrameDecoder } from '../../src/transport/frames/frame-decoder.ts';
import type { Journal, JournalEntry } from './journal.ts';

/**
 * One step of the session. Bytes are hexadecimal, and those of whole gRPC messages without their
 * prefix.
 */
export type RecordedStep =
  /**
   * The recorded member was opened. Its wall clock stood still, so that its requests get the same
   * numbers again.
   */
  | { readonly wallMs: number }
  /** `from` opened a stream, with this greeting. Streams are numbered from 1 on. */
  | {
      readonly stream: number;
      readonly from: NodeId;
      readonly to: NodeId;
      readonly greeting: Readonly<Record<string, string>>;
    }
  /** The called node said something: that it accepts. */
  | { readonly stream: number; readonly event: string }
  /** The caller sent a frame. `says` is what it means, for readers and for tests of the decoder. */
  | { readonly stream: number; readonly frame: string; readonly says: unknown }
  | { readonly stream: number; readonly isOver: true }
  /** The application called the recorded member. */
  | { readonly call: RecordedCall }
  /** Where the recorded member stood in the end. */
  | { readonly end: RecordedEnd };

/** On partition 1: writes `write`, reads, or asks for the leadership. */
export type RecordedCall = { readonly write: string } | 'read' | 'lead';

export interface RecordedEnd {
  readonly applied: readonly JournalEntry[];
  readonly partitions: readonly Pick<
    PartitionStatus,
    'partitionId' | 'term' | 'commitIndex' | 'lastApplied' | 'lastIndex' | 'compactedIndex'
  >[];
}

/** Makes a call to the recorded member, or to the one that takes its place. */
export async function callMember(node: KommanderNode, call: RecordedCall): Promise<void> {
  if (call === 'read') await node.read(1);
  else if (call === 'lead') await node.transferLeadership(1, node.nodeId);
  else await node.replicate(1, 'text', utf8Bytes(call.write));
}

export function endOf(node: KommanderNode, { entries }: Journal): RecordedEnd {
  const partitions = node
    .status()
    .partitions.map(
      ({ partitionId, term, commitIndex, lastApplied, lastIndex, compactedIndex }) => ({
        ...{ partitionId, term, commitIndex, lastApplied, lastIndex, compactedIndex },
      }),
    );
  return { applied: entries, partitions };
}

/** A frame as a step. */
export function frameStep(stream: number, bytes: Uint8Array): RecordedStep {
  return { stream, frame: Buffer.from(bytes).toString('hex'), says: shownFrame(decoded(bytes)) };
}

/** What a frame says, as JSON keeps it. */
export function shownFrame(frame: Frame): unknown {
  return JSON.parse(JSON.stringify(plainFrame(frame)));
}

export function shownItems(items: readonly FrameItem[]): unknown {
  return shownFrame({ timestamp: 0, items });
}

function decoded(bytes: Uint8Array): Frame {
  return new FrameDecoder().decode(bytes).frame;
}

/** The part of a request's headers that introduces the caller. */
export function greetingOf(headers: IncomingHttpHeaders): Record<string, string> {
  const said = Object.entries(headers).filter(([name]) => name.startsWith('kommander-'));
  return Object.fromEntries(said.map(([name, value]) => [name, String(value)]));
}

export function writeSession(path: string, steps: readonly RecordedStep[]): void {
  writeFileSync(path, steps.map((step) => `${JSON.stringify(step)}\n`).join(''));
}

export function readSession(path: string | URL): RecordedStep[] {
  const lines = readFileSync(path, 'utf8').trimEnd().split('\n');
  return lines.map((line) => JSON.parse(line) as RecordedStep);
}
