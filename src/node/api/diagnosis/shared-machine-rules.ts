// The finding about one state machine that serves several partitions (`shared-machines.ts`).
// Nothing else shows that mistake before a restart has lost writes.

import { listed } from '../../../base/wording.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

export const sharedMachineAdvice =
  'Let the function in the option stateMachine or machines make a new object, with a state of its own, at every call. Otherwise a restart after a checkpoint loses or repeats acknowledged writes. The snapshots taken so far mix the partitions, so save the present state before you restart.';

export function noteSharedMachine({ history }: Api, partitionIds: readonly PartitionId[]): void {
  for (const id of partitionIds) history.sharingIds.add(id);
}

export function sharedMachineFindings({ notes }: Facts): Finding[] {
  const sharing = [...(notes ?? [])].filter(([, { sharingIds }]) => sharingIds.length > 0);
  if (sharing.length === 0) return [];
  const ids = new Set(sharing.flatMap(([, { sharingIds }]) => sharingIds));
  const nodeIds = sharing.map(([nodeId]) => nodeId).sort();
  return [
    {
      cause: 'machine-shared',
      severity: 'warning',
      partitionIds: [...ids].sort((a, b) => a - b),
      partitionCount: ids.size,
      summary:
        'several partitions share one object as their state machine, so a restart can lose writes',
      evidence: [`on ${listed(nodeIds)}, the same object with snapshot() was returned again`],
      nextStep: sharedMachineAdvice,
    },
  ];
}
