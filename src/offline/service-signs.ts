// Tells a service's stored data from that of another state machine. A restore and a recovery append
// a notice for the workflows, which they find by name, but a program may have given that name to a
// machine of its own. Any service with commands ignores the notice; other machines would apply it.

import { MalformedBytesError } from '../base/bytes.ts';
import { machineField } from '../cluster/partition-map.ts';
import { isWrite, sessionEntryIn, visitCommands } from '../node/shared/formats/session-entries.ts';
import { machinePart } from '../node/shared/formats/snapshot-descriptor.ts';
import { messagesType } from '../ports/service-steps.ts';
import type { Entry } from '../raft/types.ts';
import { sectionsMagic } from '../services/memory/sections.ts';
import { callType, decodeCall } from '../services/service/formats.ts';
import { bytesIn, type RestoreSource, type SourceCopy } from './backup/source.ts';
import { workflowsName } from './recovery/runs.ts';

/** The same source. While it is read, `found` gets the partitions that may have runs. */
export function notingRuns(source: RestoreSource, found: Set<SourceCopy>): RestoreSource {
  const contents: RestoreSource['contents'] = async function* () {
    for await (const content of source.contents()) {
      const { copy } = content;
      const isNamed = machineField(source.map, copy.partitionId).machine === workflowsName;
      if (!isNamed || found.has(copy)) yield content;
      else if ('entries' in content) {
        if (content.entries.some(isServiceCommand)) found.add(copy);
        yield content;
      } else if (content.pieces === undefined || !copy.state?.machineIndex) yield content;
      else yield { copy, pieces: notingService(content.pieces, copy.state, () => found.add(copy)) };
    }
  };
  return { ...source, contents };
}

/** Whether the entry has a call or a message for a service. */
export function isServiceCommand(entry: Entry): boolean {
  let isFound = false;
  try {
    if (isWrite(entry))
      visitCommands(entry, sessionEntryIn(entry), (_index, _timestamp, { type, data }) => {
        isFound ||= type === messagesType || (type === callType && decodeCall(data).name !== '');
      });
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
  }
  return isFound;
}

/** Passes a snapshot on, and calls `onService` if it is that of a service in memory. */
export async function* notingService(
  chunks: AsyncIterable<Uint8Array>,
  { parts }: Pick<NonNullable<SourceCopy['state']>, 'parts'>,
  onService: () => void,
): AsyncGenerator<Uint8Array, undefined> {
  const at = parts.findIndex(({ name }) => name === machinePart);
  let offset = bytesIn(at === -1 ? parts : parts.slice(0, at));
  const head: number[] = [];
  for await (const chunk of chunks) {
    head.push(...chunk.subarray(offset, offset + sectionsMagic.length - head.length));
    offset = Math.max(0, offset - chunk.length);
    yield chunk;
  }
  if (Buffer.from(head).equals(sectionsMagic)) onService();
}
