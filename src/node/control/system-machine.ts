// Applies the library's own entries, except for checkpoints. The genesis entry makes the members and the partition
// map replicated state of partition 0.

import { decode } from '../../base/codec.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { type MapCommand, nextMap } from '../../cluster/map-commands.ts';
import { mapCommandCodec } from '../../cluster/map-format.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import { committedRoster, decodeRoster } from '../../cluster/roster.ts';
import {
  decodeReadmission,
  decodeSystemState,
  encodeSystemState,
  readmitted,
  type SystemState,
} from '../../cluster/system-state.ts';
import { layOutRun } from '../../ports/run.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import { propose } from '../../raft/raft.ts';
import { type Entry, payloadOf, Role } from '../../raft/types.ts';
import type { Partition } from '../replica/state/partition.ts';
import { markDirty } from '../replica/turns.ts';
import { decodePayload, OutgoingPayload, typeBytes } from '../shared/formats/payload.ts';
import { systemTypes } from '../shared/formats/system-types.ts';
import { noteAdmission } from './gossip/admissions.ts';
import { adoptRoster } from './gossip/roster.ts';
import { adoptMap } from './map/adoption.ts';
import type { Control } from './state/context.ts';

/** Applies a library entry that does not concern the application's state machine. @returns its result for the proposer */
export function applySystemEntry(
  control: Control,
  partition: Partition,
  entry: Entry,
  type: string,
): unknown {
  const { system } = control;
  const { data } = decodePayload(entry);
  if (type === systemTypes.genesis && partition.id === 0 && !control.isSystemKnown)
    return setSystem(control, decodeSystemState(data));
  if (type === systemTypes.readmission && partition.id === 0)
    return setSystem(control, readmitted(system, decodeReadmission(data)));
  if (type === systemTypes.roster && partition.id === 0)
    return setSystem(control, { ...system, ...committedRoster(system, decodeRoster(data)) });
  if (type === systemTypes.map && partition.id === 0)
    return applyMapCommand(control, partition, decode(mapCommandCodec, data));
  // A newer release may write types that this one does not know. Ignoring them would let the replicas diverge.
  if (type !== systemTypes.genesis) {
    throw new Error(
      `entry ${entry.index} has the unknown library type "${type}" (${payloadOf(entry).byteLength} bytes)`,
    );
  }
  return undefined;
}

/** A restart builds every version of the map since the last checkpoint, which costs far more than the few bytes of a command. */
const mapVersionsPerCheckpoint = 256;

/** @returns the next map, or why the command was refused */
function applyMapCommand(
  control: Control,
  system: Partition,
  command: MapCommand,
): PartitionMap | KommanderError {
  let map: PartitionMap;
  try {
    map = nextMap(control.system.map, command, control.system);
  } catch (error) {
    if (isKommanderError(error)) return error;
    throw error;
  }
  setSystem(control, { ...control.system, map });
  if (map.version % mapVersionsPerCheckpoint === 0 && control.settings.checkpointEntries > 0)
    control.replicas.checkpoints.due.add(system);
  return map;
}

function setSystem(control: Control, system: SystemState): void {
  control.system = system;
  // An entry before the genesis entry changes the genesis record, which every node has. The genesis entry must not undo that.
  control.isSystemKnown = true;
  adoptRoster(control, system);
  adoptMap(control, system.map);
  if (control.cluster.roster.version > 0) return;
  // Readmissions do not change version 0.
  control.cluster.roster = system;
  for (const { nodeId, nonce, replicaId } of control.system.members) {
    if (nonce !== undefined) noteAdmission(control, { nodeId, nonce, replicaId });
  }
}

/** On the first leader of partition 0, proposes the members and the partition map. */
export function proposeGenesis(control: Control, partition: Partition): void {
  if (partition.id !== 0 || control.isSystemKnown || partition.raft.role !== Role.leader) return;
  const data = encodeSystemState(control.cluster.genesis.record);
  const payload = new OutgoingPayload(typeBytes(systemTypes.genesis), data);
  payload.timestamp = control.time.hybrid.now();
  // If a change of leader drops this entry, the first entry of the next leader triggers another attempt.
  propose(partition.raft, layOutRun([payload]));
  markDirty(control.replicas, partition);
}

/**
 * The state machine of partition 0, which holds the system state. Application entries in partition 0 have no state
 * machine.
 */
export function systemMachine(control: Control): StateMachine {
  return {
    apply: () => undefined,
    snapshot: () => encodeSystemState(control.system),
    async restore(data) {
      setSystem(control, decodeSystemState(await data.bytes()));
    },
  };
}
