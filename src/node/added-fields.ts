// Refuses a start at which `initial` of a state in memory has gained a field without a new version.
// The stored states lack that field, so a command that adds to it would store NaN.
//
// The states cannot decide this: a command may have deleted a field, and a replica that replays its
// log gets the field while its peers lack it. So the node stores the fields of each version in its
// metadata, and compares them before it writes anything.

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
import { baseDescriptor } from './replica/index.ts';
import { decodeMetadata, metaKeys, type NodeSettings } from './shared/index.ts';

/** The machine's name is empty for the option `stateMachine`. */
export type MachineFields = InitialFields & { readonly machine: string };
type StoredFields = Omit<MachineFields, 'unfrozenVersion'>;

/** Far more than the services of a node have. */
const objectsMax = 16_777_216;
const fieldsShownMax = 16;

export const storedFieldsCodec: Codec<readonly StoredFields[]> = list(
  record<StoredFields>({
    machine: text,
    version: text,
    path: text,
    names: list(text, initialFieldsMax),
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

/**
 * The metadata for the first write of a start.
 * @throws INVALID_OPTION a version has gained a field; WAL_CORRUPT
 */
export function checkedFieldsMetadata(
  settings: NodeSettings,
  { map, roster }: { readonly map: PartitionMap; readonly roster: Roster },
  { meta, partitions }: WalContents,
): [string, Uint8Array][] {
  // Tests and simulations edit definitions on purpose.
  if (!settings.storeHome.isRealTime) return [];
  const bytes = meta.get(metaKeys.initialFields);
  const all = bytes && decodeMetadata('the fields', () => decode(storedFieldsCodec, bytes));
  // A machine without partitions has no state.
  const stored = (all ?? []).filter(({ machine }) => !machine || map.machines.includes(machine));
  const storedNames = new Map(stored.map((each) => [keyOf(each, each.version), each.names]));
  const hasSnapshots = partitions.some(
    ({ partitionId, base }) =>
      partitionId > 0 && baseDescriptor(partitionId, base)?.stored !== undefined,
  );
  const isOnlyInLog = !hasSnapshots && roster.members.length === 1 && !settings.backup;
  const present = fieldsOfMachines(settings).map((object) => {
    const known =
      storedNames.get(keyOf(object, object.version)) ??
      storedNames.get(keyOf(object, object.unfrozenVersion));
    return { ...object, known: new Set(known ?? object.names) };
  });
  const added = present
    // A replay of version 1 begins with the new `initial`. Later versions come from a migration.
    .filter(({ unfrozenVersion }) => !isOnlyInLog || unfrozenVersion !== '1')
    .flatMap(({ machine, path, names, known }) =>
      names.filter((name) => !known.has(name)).map((name) => ({ machine, field: path + name })),
    );
  if (added[0] !== undefined) throw refusalOf(settings, added[0].machine, added);
  const next = [
    // A machine that this start lacks keeps its data, and may return.
    ...stored.filter(({ machine }) => machine !== '' && !settings.machines.has(machine)),
    // Snapshots keep a field that `initial` has lost, so a rollback may bring it back.
    ...present.map(({ known, ...object }) => {
      const names = [...new Set([...object.names, ...(hasSnapshots ? known : [])])];
      return { ...object, names: names.slice(0, initialFieldsMax) };
    }),
  ];
  if (bytes === undefined && next.length === 0) return [];
  return [[metaKeys.initialFields, encode(storedFieldsCodec, next)]];
}

function keyOf({ machine, path }: StoredFields, version: string | undefined): string {
  return JSON.stringify([machine, version, path]);
}

function refusalOf(
  { nodeId }: NodeSettings,
  machine: string,
  added: readonly { readonly machine: string; readonly field: string }[],
): Error {
  const fields = added.flatMap((each) => (each.machine === machine ? each.field : []));
  const hint =
    nodeId === developmentId
      ? '. While you develop, you can begin again instead: delete the data directory'
      : '';
  return invalidOption(
    machine === '' ? 'stateMachine' : 'machines',
    `has ${machine === '' ? 'a service' : `"${machine}"`}, whose initial has gained ${fields.slice(0, fieldsShownMax).join(', ')} without a new version, so commands would find undefined in the stored state. Nothing is lost: put the former definition back, and make the change in a new version with migrate. With kommander freeze, the former definition must be the first build, and each later one fills its new fields${hint}`,
  );
}
