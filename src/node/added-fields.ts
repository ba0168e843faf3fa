// Refuses a start at which `initial` of a state in memory has gained a field without a new version.
// The stored states lack that field, so a command that adds to it would store NaN.
//
// The states cannot decide this: a command may have deleted a field, and a replica that replays its
// log gets the field while its peers lack it. So the node stores the fields of each version in its
// metadata, and compares them before it writes anything. Only where that record is silent, as
// after a restore or in a store from before that record, do the node's own snapshots decide.
//
// A development node that is alone fills the new fields in instead: no peer or backup could get
// another state, and adding a field is one of the most usual edits.

import { type Codec, decode, encode, list, record, text } from '../base/codec.ts';
import { invalidOption } from '../base/errors.ts';
import { developmentId } from '../base/node-limits.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Roster } from '../cluster/roster.ts';
import {
  type InitialFields,
  initialFieldsKey,
  initialFieldsMax,
  type WithInitialFields,
} from '../ports/initial-fields.ts';
import type { WalContents } from '../ports/wal.ts';
import {
  baseDescriptor,
  type Partition,
  type Replicas,
  spaceHere,
  storeMeta,
  wantCheckpoint,
} from './replica/index.ts';
import {
  decodeMetadata,
  factoryOf,
  metaKeys,
  type NodeSettings,
  nameOfMachine,
} from './shared/index.ts';

/** The machine's name is empty for the option `stateMachine`. */
export type MachineFields = InitialFields & { readonly machine: string };
type StoredFields = Omit<MachineFields, 'unfrozenVersion'> & {
  /** The fields that this version has had before. A rollback may bring them back. */
  readonly removed: readonly string[];
};

/** Far more than the services of a node have. */
const objectsMax = 16_777_216;
const fieldsShownMax = 16;
/** Of each machine. Every deployment of a build leaves one behind. */
const absentVersionsMax = 8;

const adviceOnNewFields =
  'Put the former definition back, and make the change in a new version with migrate. With kommander freeze, the former definition must be the first build, and each later one fills its new fields';
const adviceOnDictionaries =
  'If these are keys of an object that serves as a dictionary, leave them out of initial; a new version can keep such entries in a Map';

export const storedFieldsCodec: Codec<readonly StoredFields[]> = list(
  record<StoredFields>({
    machine: text,
    version: text,
    path: text,
    names: list(text, initialFieldsMax),
    removed: list(text, initialFieldsMax),
  }),
  objectsMax,
);

/** The fields in the code that this node runs. */
export function fieldsOfMachines(settings: NodeSettings): MachineFields[] {
  const { machines, stateMachine, frozenMachines } = settings;
  return [...machines, ['', stateMachine] as const].flatMap(([machine, factory]) => {
    const { [initialFieldsKey]: fieldsOf } = Object(factory) as WithInitialFields;
    const objects = fieldsOf?.(frozenMachines.get(factory)?.definition) ?? [];
    return objects.map((object) => ({ ...object, machine }));
  });
}

/** What a node does with the fields once its start has passed the comparison with the record. */
export interface FieldsRecord {
  /**
   * Called at the start, when a partition has its stored snapshot.
   * @param fill gives the state those of these fields that it lacks, and counts them
   * @throws INVALID_OPTION the state lacks a field for which the record does not vouch
   */
  checkSnapshot(
    replicas: Replicas,
    partition: Partition,
    fill: (fields: readonly string[]) => Promise<number | undefined>,
  ): Promise<void>;
  /** Called when the version of a replica's state becomes known, or changes. */
  noteVersion(replicas: Replicas, partition: Partition): void;
  /** Called when all snapshots have passed. An earlier record would let the next start pass. */
  store(replicas: Replicas): void;
  /** Called at every tick. The record waits for the checkpoints of states that have got a field. */
  noteStoredStates(replicas: Replicas): void;
}

type AddedField = Pick<KnownFields, 'machine' | 'unfrozenVersion'> & { readonly field: string };

/** An object of the present code, with what the node has recorded of it. */
type KnownFields = MachineFields & { readonly known: StoredFields | undefined };

/** @throws INVALID_OPTION a version has gained a field; WAL_CORRUPT */
export function checkedFields(
  settings: NodeSettings,
  { map, roster }: { readonly map: PartitionMap; readonly roster: Roster },
  { meta, partitions }: WalContents,
): FieldsRecord {
  // Tests and simulations edit definitions on purpose.
  if (!settings.storeHome.isRealTime)
    return fieldsRecord([], { kept: [], storedBytes: undefined, filled: [] });
  const bytes = meta.get(metaKeys.initialFields);
  const all = bytes && decodeMetadata('the fields', () => decode(storedFieldsCodec, bytes));
  // A machine without partitions has no state.
  const stored = (all ?? []).filter(({ machine }) => !machine || map.machines.includes(machine));
  const storedByKey = new Map(stored.map((each) => [keyOf(each, each.version), each]));
  const hasSnapshots = partitions.some(
    ({ partitionId, base }) =>
      partitionId > 0 && baseDescriptor(partitionId, base)?.stored !== undefined,
  );
  const isAlone = roster.members.length === 1 && !settings.backup;
  // A replay of version 1 begins with the new `initial`. Later versions come from a migration.
  const takesFields = isAlone && (!hasSnapshots || settings.nodeId === developmentId);
  const present = fieldsOfMachines(settings).map((object) => ({
    ...object,
    known:
      storedByKey.get(keyOf(object, object.version)) ??
      storedByKey.get(keyOf(object, object.unfrozenVersion)),
  }));
  const allAdded = present.flatMap(({ machine, unfrozenVersion, path, names, known }) => {
    const former = new Set(known ? [...known.names, ...known.removed] : names);
    const gained = names.filter((name) => !former.has(name));
    return gained.map((name) => ({ machine, unfrozenVersion, field: path + name }));
  });
  const { filled = [], added = [] } = Object.groupBy(allAdded, ({ unfrozenVersion }) =>
    takesFields && unfrozenVersion === '1' ? 'filled' : 'added',
  );
  const machine = added[0]?.machine;
  if (machine === undefined)
    return fieldsRecord(present, { kept: keptOf(stored, present), storedBytes: bytes, filled });
  const fields = added.flatMap((each) => (each.machine === machine ? each.field : []));
  throw refusalOf(
    settings,
    machine,
    `initial has gained ${shown(fields)} without a new version, so commands would find undefined in the stored state. ${adviceOnNewFields}. ${adviceOnDictionaries}`,
  );
}

/** A machine or a version that this start lacks keeps its data, and may return. */
function keptOf(stored: readonly StoredFields[], present: readonly KnownFields[]): StoredFields[] {
  const versionKey = (each: StoredFields | KnownFields): string =>
    keyOf({ machine: each.machine, path: '' }, each.version);
  const presentVersions = new Set(present.map(versionKey));
  // After a later build, the first one returns as a new version, not as the unfrozen code.
  const rebuilt = new Set(present.flatMap((each) => (each.unfrozenVersion ? [] : each.machine)));
  const absent = stored
    .filter((each) => !presentVersions.has(versionKey(each)))
    .filter(({ machine, version }) => !rebuilt.has(machine) || Number.isNaN(Number(version)));
  return [...Map.groupBy(absent, ({ machine }) => machine).values()].flatMap((objects) =>
    [...Map.groupBy(objects, versionKey).values()].slice(-absentVersionsMax).flat(),
  );
}

interface RecordParts {
  readonly kept: readonly StoredFields[];
  readonly storedBytes: Uint8Array | undefined;
  /** The new fields that snapshots are given. */
  readonly filled: readonly AddedField[];
}

function fieldsRecord(
  present: readonly KnownFields[],
  { kept, storedBytes, filled }: RecordParts,
): FieldsRecord {
  const byMachine = Map.groupBy(present, ({ machine }) => machine);
  /** The highest version that a replica of each machine has had since the start. */
  const reached = new Map<string, number>();
  let lastBytes = storedBytes ?? encode(storedFieldsCodec, []);
  let hasPassed = false;
  /** The partitions that have got a field, with the index of the snapshot that lacks it. */
  const unstored = new Map<Partition, number>();
  /** A later version may be corrected until a state has it. A corrected build has a new name. */
  const isSettled = ({ machine, version, unfrozenVersion, known }: KnownFields): boolean =>
    known !== undefined ||
    version !== unfrozenVersion ||
    version === byMachine.get(machine)?.[0]?.version ||
    Number(version) <= (reached.get(machine) ?? 0);
  const store = (replicas: Replicas): void => {
    hasPassed = true;
    if (unstored.size > 0) return;
    const bytes = encode(storedFieldsCodec, [...kept, ...present.filter(isSettled).map(recordOf)]);
    if (Buffer.compare(bytes, lastBytes) !== 0) storeMeta(replicas, metaKeys.initialFields, bytes);
    lastBytes = bytes;
  };
  return {
    store,
    noteStoredStates(replicas) {
      if (unstored.size === 0) return;
      for (const [partition, index] of unstored)
        if (partition.storage.baseIndex > index && partition.storage.requests === 0)
          unstored.delete(partition);
      store(replicas);
    },
    noteVersion(replicas, partition) {
      if (present.length === 0) return;
      const machine = machineOf(replicas, partition);
      const version = partition.versionState?.facts.version ?? 0;
      if (version <= (reached.get(machine) ?? 0)) return;
      reached.set(machine, version);
      if (hasPassed) store(replicas);
    },
    async checkSnapshot(replicas, partition, fill) {
      if (present.length === 0 || partition.snapshots.latest === undefined) return;
      const machine = machineOf(replicas, partition);
      const added = filled.flatMap((each) => (each.machine === machine ? each.field : []));
      if (added.length > 0 && (await fill(added))) {
        unstored.set(partition, partition.storage.baseIndex);
        wantCheckpoint(replicas, partition);
      }
      const doubted = (byMachine.get(machine) ?? []).flatMap(doubtedFields);
      doubted.push(...added.map((field) => ({ version: '1', field })));
      if (doubted.length === 0) return;
      const { version, _absentFields } = (await partition.machine?.agenda?.()) ?? {};
      const absent = new Set(_absentFields);
      const fields = doubted.flatMap((each) =>
        each.version === String(version) && absent.has(each.field) ? each.field : [],
      );
      if (fields.length === 0) return;
      throw refusalOf(
        replicas.settings,
        machine,
        `stored state lacks ${shown(fields)}, which initial has in version ${version}, so commands would find undefined there. If a command has deleted the field, or it is a key of a dictionary, take it out of that version's initial, and freeze again if the service is frozen. Otherwise it is new. ${adviceOnNewFields}`,
      );
    },
  };
}

/**
 * The fields of an object that only a snapshot can vouch for: those that return after a removal,
 * and without a record those of the state itself. Deeper ones are too often entries that commands
 * delete. A build after the first fills its new fields itself.
 */
function doubtedFields({
  unfrozenVersion: version,
  path,
  names,
  known,
}: KnownFields): { readonly version: string; readonly field: string }[] {
  if (version === undefined) return [];
  const doubted = new Set(known?.removed ?? (path === '' ? names : []));
  return names.flatMap((name) => (doubted.has(name) ? { version, field: path + name } : []));
}

function recordOf({ machine, version, path, names, known }: KnownFields): StoredFields {
  const present = new Set(names);
  const removed = [...(known?.names ?? []), ...(known?.removed ?? [])]
    .filter((name) => !present.has(name))
    .slice(0, initialFieldsMax);
  return { machine, version, path, names, removed };
}

function machineOf(replicas: Replicas, { id }: Partition): string {
  const { settings, cluster } = replicas;
  return nameOfMachine(settings, factoryOf(settings, cluster.map, spaceHere(replicas, id))) ?? '';
}

function keyOf(
  { machine, path }: Pick<StoredFields, 'machine' | 'path'>,
  version: string | undefined,
): string {
  return JSON.stringify([machine, version, path]);
}

function shown(fields: readonly string[]): string {
  return fields.slice(0, fieldsShownMax).join(', ');
}

function refusalOf({ nodeId }: NodeSettings, machine: string, reason: string): Error {
  const hint =
    nodeId === developmentId
      ? '. While you develop, you can begin again instead: delete the data directory'
      : '';
  return invalidOption(
    machine === '' ? 'stateMachine' : 'machines',
    `has ${machine === '' ? 'a service' : `"${machine}"`}, whose ${reason}. No data was changed${hint}`,
  );
}
