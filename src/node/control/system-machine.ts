// The state machine of partition 0: applies the entries that change the roster (the membership) and
// the partition map. The first leader of partition 0 proposes the bootstrap record (`genesis`),
// which makes both tables replicated state.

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
import type { Partition } from '../replica/index.ts';
import { markDirty, wantCheckpoint } from '../replica/index.ts';
import { decodePayload, OutgoingPayload, systemTypes, typeBytes } from '../shared/index.ts';
import { adoptReadmissions, adoptRoster } from './gossip/roster.ts';
import { adoptMap } from './map/adoption.ts';
import type { Control } from './state/context.ts';

/**
 * Applies an entry of the library that changes the roster or the map.
 * @returns its result for the proposer
 */
export function applySystemEntry(
  control: Control,
  partition: Partition,
  entry: Entry,
  type: string,
): unknown {
  const { state: system, isApplied } = control.system;
  const { data } = decodePayload(entry);
  if (partition.id === 0) {
    if (type === systemTypes.genesis && !isApplied)
      return setSystem(control, decodeSystemState(data));
    if (type === systemTypes.readmission)
      return setSystem(control, readmitted(system, decodeReadmission(data)));
    if (type === systemTypes.roster)
      return setSystem(control, { ...system, ...committedRoster(system, decodeRoster(data)) });
    if (type === systemTypes.map)
      return applyMapCommand(control, partition, decode(mapCommandCodec, data));
  }
  // A newer release may write types that this one does not know. Ignoring them would let the
  // replicas diverge.
  if (type !== systemTypes.genesis) {
    throw new Error(
      `entry ${entry.index} has the unknown library type "${type}" (${payloadOf(entry).byteLength} bytes)`,
    );
  }
  return undefined;
}

/**
 * Forces regular checkpoints: a restart rebuilds every map version since the last one, which costs
 * far more than the small size of the commands suggests.
 */
const mapVersionsPerCheckpoint = 256;

/** @returns the next map, or why the command was refused */
function applyMapCommand(
  control: Control,
  system: Partition,
  command: MapCommand,
): PartitionMap | KommanderError {
  let map: PartitionMap;
  try {
    map = nextMap(control.system.state.map, command, control.system.state);
  } catch (error) {
    if (isKommanderError(error)) return error;
    throw error;
  }
  setSystem(control, { ...control.system.state, map });
  if (map.version % mapVersionsPerCheckpoint === 0 && control.settings.checkpointEntries > 0)
    wantCheckpoint(control.replicas, system);
  return map;
}

function setSystem(control: Control, system: SystemState): void {
  control.system.state = system;
  // The flag makes a later genesis entry be ignored, and every entry sets it. Another entry may be
  // committed before the genesis entry. It is then applied on top of this node's own copy of the
  // bootstrap record, and the genesis entry must not overwrite the result.
  control.system.isApplied = true;
  adoptRoster(control, system);
  adoptMap(control, system.map);
  adoptReadmissions(control, system);
}

/** On the first leader of partition 0, proposes the members and the partition map. */
export function proposeGenesis(control: Control, partition: Partition): void {
  if (partition.id !== 0 || control.system.isApplied || partition.raft.role !== Role.leader) return;
  const data = encodeSystemState(control.cluster.genesis.record);
  const payload = new OutgoingPayload(typeBytes(systemTypes.genesis), data);
  payload.timestamp = control.time.hybridClock.now();
  // If a change of leader drops this entry, the first entry of the next leader triggers another
  // attempt.
  propose(partition.raft, layOutRun([payload]));
  markDirty(control.replicas, partition);
}

/**
 * The state machine of partition 0, which holds the system state. Application entries in partition
 * 0 have no state machine.
 */
export function systemMachine(control: Control): StateMachine {
  return {
    apply: () => undefined,
    snapshot: () => encodeSystemState(control.system.state),
    async restore(data) {
      setSystem(control, decodeSystemState(await data.bytes()));
    },
  };
}
