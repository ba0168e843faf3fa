// Turns the entries of a backup into the input of a state machine that runs without a node.

import { originalEntry } from '../../node/shared/formats/gaps.ts';
import { decodePayload, payloadTimestamp, payloadType } from '../../node/shared/formats/payload.ts';
import { applicationEntries, hasPayload } from '../../node/shared/formats/session-entries.ts';
import { serviceStepType } from '../../ports/service-steps.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import type { Entry } from '../../raft/types.ts';
import type { SourceCopy } from './source.ts';

/** What a node would give to the machine. */
export function commandsIn(copy: SourceCopy, entries: readonly Entry[]): CommittedEntry[] {
  const { partitionId, gaps, state } = copy;
  return entries
    .map((entry) => originalEntry(gaps, entry))
    .flatMap((entry) => {
      if (!hasPayload(entry) || payloadType(entry) !== serviceStepType)
        return applicationEntries(entry);
      const { index, term } = entry;
      return { ...decodePayload(entry), index, term, timestamp: payloadTimestamp(entry) };
    })
    .filter(({ index }) => index > (state?.machineIndex ?? 0))
    .map((entry) => ({ ...entry, partitionId, restored: true }));
}
