// Asks the members which state machines their options configure.

import { flag, list, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { callPeer, orNoAnswer, type Topic, throwWithoutEffect } from '../../peers/index.ts';
import { machinesMax, nameOfMachine } from '../../shared/index.ts';
import { type Operation, roundTripLimits } from '../operation.ts';
import type { Control } from '../state/context.ts';

/** The options of one node. */
export interface GivenMachines {
  readonly names: readonly string[];
  readonly hasStateMachine: boolean;
  /** The name under which `machines` has the machine of `stateMachine`. */
  readonly firstName: string | undefined;
  readonly partitions: number;
}

export const machinesTopic: Topic<void, GivenMachines, Control> = {
  name: 'machines',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: nothing,
  response: record<GivenMachines>({
    names: list(text, machinesMax),
    hasStateMachine: flag,
    firstName: optional(text),
    partitions: whole,
  }),
  answer: localMachineOptions,
};

export function localMachineOptions({ settings }: Control): GivenMachines {
  return {
    names: [...settings.machines.keys()],
    hasStateMachine: settings.stateMachine !== undefined,
    firstName: nameOfMachine(settings, settings.stateMachine),
    partitions: settings.partitions,
  };
}

/** @throws PEER_UNAVAILABLE, QUEUE_FULL, ABORTED */
export function askMachines(operation: Operation, nodeId: NodeId): Promise<GivenMachines> {
  const call = { topic: machinesTopic, request: undefined, limits: roundTripLimits(operation) };
  return callPeer(operation.control.peers, nodeId, call).catch(throwWithoutEffect);
}

/** As `askMachines`, but undefined if the node does not answer. @throws ABORTED */
export function tryAskMachines(
  operation: Operation,
  nodeId: NodeId,
): Promise<GivenMachines | undefined> {
  return orNoAnswer(askMachines(operation, nodeId), operation.limits);
}

/** A node without any machine runs the partitions of the option `stateMachine` as plain logs. */
export function servesUnnamed({ hasStateMachine, names }: GivenMachines): boolean {
  return hasStateMachine || names.length === 0;
}

/** The names of the cluster's machines that a node with these options cannot run. */
export function namesLackedBy(given: GivenMachines, { machines }: PartitionMap): string[] {
  return machines.flatMap((name, space) =>
    name === undefined || given.names.includes(name) || (space === 0 && given.hasStateMachine)
      ? []
      : name,
  );
}
