// Finds out, while the source of a restore is read, which versions of the services are needed to
// replay its entries.

import { decode } from '../../base/codec.ts';
import { machineField } from '../../cluster/partition-map.ts';
import { decodePayload, payloadType } from '../../node/shared/formats/payload.ts';
import { isWrite } from '../../node/shared/formats/session-entries.ts';
import { isSystemType, systemTypes } from '../../node/shared/formats/system-types.ts';
import { serviceStepCodec } from '../../ports/service-steps.ts';
import type { Entry } from '../../raft/types.ts';
import { decodeOrCorrupt, type RestoreSource, type SourceCopy } from './source.ts';

export interface NeededVersions {
  /** The machine's name, or `stateMachine`. */
  readonly machine: string;
  /** Both inclusive. */
  readonly oldest: number;
  readonly newest: number;
}

/**
 * Wraps a source to collect the versions. The results are complete once the contents of the
 * returned source are read.
 */
export function notingVersions(source: RestoreSource): {
  readonly source: RestoreSource;
  versions(): NeededVersions[];
  /** The partitions, each with the oldest version that its machine needs, if that is known. */
  oldestStates(): Pick<SourceCopy, 'partitionId' | 'machineVersion'>[];
} {
  const needed = new Map<string, NeededVersions>();
  const note = ({ partitionId }: SourceCopy, version: number): void => {
    if (version === 0) return;
    const { machine = 'stateMachine' } = machineField(source.map, partitionId);
    const { oldest = version, newest = version } = needed.get(machine) ?? {};
    const range = { oldest: Math.min(oldest, version), newest: Math.max(newest, version) };
    needed.set(machine, { machine, ...range });
  };
  const contents: RestoreSource['contents'] = async function* () {
    for await (const content of source.contents()) {
      const { copy } = content;
      // A single backup does not tell the versions of its states.
      if (copy.machineVersion !== undefined) {
        if (!('entries' in content)) note(copy, copy.machineVersion);
        else for (const entry of content.entries) note(copy, versionIn(copy, entry));
      }
      yield content;
    }
  };
  const oldestStates = () =>
    source.copies.slice(1).map(({ partitionId }) => {
      const { machine = 'stateMachine' } = machineField(source.map, partitionId);
      const known = needed.get(machine);
      return { partitionId, ...(known && { machineVersion: known.oldest }) };
    });
  return { source: { ...source, contents }, versions: () => [...needed.values()], oldestStates };
}

/** The version that the entry gives its partition, or 0 if it gives none. */
function versionIn({ file }: SourceCopy, entry: Entry): number {
  if (!isSystemType(entry) || !isWrite(entry) || payloadType(entry) !== systemTypes.service)
    return 0;
  const step = decodeOrCorrupt(file, () => decode(serviceStepCodec, decodePayload(entry).data));
  return 'version' in step ? step.version : 0;
}
