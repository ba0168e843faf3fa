// Creates the state machine of a partition, and checks what the option `stateMachine` returns.

import { invalidOption } from '../base/errors.ts';
import type { StateMachine } from '../ports/state-machine.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { ApplyBug } from '../typed/instance.ts';
import { instanceOf } from '../typed/machine.ts';
import { systemMachine } from './control/index.ts';
import type { Host } from './host.ts';
import { checkCopyFits } from './replica/index.ts';
import { noteBug } from './services/index.ts';

export function machineFor(host: Host, partitionId: PartitionId): StateMachine | undefined {
  if (partitionId === 0) return systemMachine(host.control);
  return applicationMachine(host.settings, partitionId, (bug) => noteBug(host.services, bug));
}

/** @throws INVALID_OPTION, and what the option `stateMachine` throws */
export function applicationMachine(
  settings: Host['settings'],
  partitionId: PartitionId,
  onBug: (bug: ApplyBug) => void,
): StateMachine | undefined {
  const machine = settings.stateMachine?.(partitionId);
  if (machine !== undefined && typeof machine?.apply !== 'function') {
    throw invalidOption(
      'stateMachine',
      `did not return a state machine for partition ${partitionId}: it must return an object with apply(), not a promise`,
    );
  }
  if (machine?.snapshot !== undefined && machine.restore === undefined) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with snapshot() but without restore(): its state would be lost at a restart`,
    );
  }
  const isHalf = machine?.snapshot === undefined || machine.restore === undefined;
  if (machine?.appliedIndex !== undefined && isHalf) {
    throw invalidOption(
      'stateMachine',
      `returned a state machine for partition ${partitionId} with appliedIndex() but without snapshot() and restore(): new replicas, and those far behind, could not get its state`,
    );
  }
  const typed = instanceOf(machine);
  const checkHeap = (imminentBytes: number): void => checkCopyFits(settings, imminentBytes);
  if (typed !== undefined) Object.assign(typed, { observe: settings.logger, onBug, checkHeap });
  return machine;
}
