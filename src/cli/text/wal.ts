// The output of `kommander wal inspect` and `kommander wal verify` for a closed store. Neither
// writes to it.

import type { Entry } from '../../adapters.ts';
import { KommanderError } from '../../base/errors.ts';
import { shellWord } from '../../base/shell-word.ts';
import { formatTimestamp, type LogIndex, type PartitionId } from '../../index.ts';
import type {
  ClosedStore,
  StoreDamage,
  StoreSurvey,
  SurveyedPartition,
  WalReport,
} from '../../offline/index.ts';
import { describeEntry } from '../../tools.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

/** Maximum size of an entry's data in the output. */
const shownBytesMax = 64;

export type Print = (text: string) => void;

/** The whole store: its node, a row per partition, and the number of damaged places. */
export function inspectText(store: ClosedStore, report: WalReport): string {
  const { survey } = report;
  return linesText([
    ...headLines(store, report),
    ...alignedLines([columns, ...survey.partitions.map(partitionRow)]),
    ...rangeLines(report),
    ...(survey.damageCount === 0
      ? []
      : [`${damagesText(survey)}: \`kommander wal verify ${shellWord(store.path)}\` lists them`]),
  ]);
}

/** What was checked, and every damaged place. */
export function verifyText(store: ClosedStore, report: WalReport): string {
  const { survey } = report;
  const count = survey.partitions.length;
  const entries = total(survey, ({ entryCount }) => entryCount);
  const bytes = total(survey, ({ byteLength }) => byteLength);
  const left = survey.damageCount - survey.damages.length;
  return linesText([
    ...headLines(store, report),
    `read: ${count} partitions, ${entries} entries, ${bytes} bytes`,
    ...survey.damages.map(damageLine),
    ...(left > 0 ? [`… and ${left} more`] : []),
    survey.damageCount === 0 ? 'the store is intact' : damagesText(survey),
  ]);
}

/** The output of both commands with `--output json`. */
export function reportJson(store: ClosedStore, { survey, node, states }: WalReport): string {
  return jsonLine({
    path: store.path,
    ...store.engine.format,
    node,
    partitions: survey.partitions.map(({ digest: _digest, ...partition }) => ({
      ...partition,
      state: states.get(partition.partitionId),
    })),
    damages: survey.damages,
    damageCount: survey.damageCount,
  });
}

/**
 * Prints entries `range.from …` of one partition, at most `range.count`, and the damaged places
 * between them.
 *
 * @throws UNKNOWN_PARTITION nothing of it is stored
 */
export async function printEntries(
  store: ClosedStore,
  range: { readonly partitionId: PartitionId; readonly from: LogIndex; readonly count: number },
  options: { readonly isJson: boolean; readonly print: Print },
): Promise<void> {
  const { partitionId, from, count } = range;
  let left = count;
  let compactedIndex = 0;
  let isKnown = false;
  for await (const item of store.items(partitionId)) {
    if (item.kind === 'compaction') compactedIndex = item.mark.index;
    if (item.kind !== 'metadata' && item.kind !== 'damage') isKnown = true;
    const isPartitionDamage = item.kind === 'damage' && item.damage.partitionId === partitionId;
    if (isPartitionDamage) isKnown = true;
    if (isPartitionDamage && (item.damage.lastIndex ?? Number.MAX_SAFE_INTEGER) >= from) {
      options.print(
        options.isJson ? jsonLine({ damage: item.damage }) : linesText([damageLine(item.damage)]),
      );
    }
    if (item.kind !== 'run') continue;
    for (const entry of item.entries) {
      if (entry.index < from || entry.index <= compactedIndex) continue;
      if (left === 0) return;
      left -= 1;
      options.print(options.isJson ? entryJson(entry) : entryLine(entry));
    }
  }
  if (isKnown) return;
  throw new KommanderError(`${store.path} has nothing of partition ${partitionId}`, {
    code: 'UNKNOWN_PARTITION',
    details: { partitionId },
  });
}

const columns = [
  ...['partition', 'first', 'last', 'entries', 'bytes', 'terms', 'term', 'voted for', 'commit'],
  ...['base', 'state', 'compacted'],
];

function partitionRow(partition: SurveyedPartition): string[] {
  const { hardState, base, termRuns } = partition;
  const [firstTerm, lastTerm] = [termRuns[0]?.term, termRuns.at(-1)?.term];
  const terms = firstTerm === lastTerm ? firstTerm : `${firstTerm}-${lastTerm}`;
  return [
    ...[partition.partitionId, partition.firstIndex, partition.lastIndex, partition.entryCount],
    ...[partition.byteLength, terms, hardState?.term, hardState?.votedFor, hardState?.commitIndex],
    ...[base?.index, partition.dataBytes, partition.compactedIndex],
  ].map((cell) => String(cell ?? '-'));
}

/** Explains the rows that are not those of ordinary replicas. */
function rangeLines({ node, states }: WalReport): string[] {
  if (node === undefined) return [];
  const mapped = new Set(node.partitionIds);
  const all = [...states].sort(([one], [other]) => one - other);
  const isRetired = (id: PartitionId): boolean => id < node.nextPartitionId && !mapped.has(id);
  const named = Object.entries(node.machines ?? {}).map(
    ([name, ids]) => [`machine ${name}`, ids] as const,
  );
  const kinds = {
    ...Object.fromEntries(named),
    'removed or merged': all.flatMap(([id]) => (isRetired(id) ? id : [])),
    'moved to other nodes': all.flatMap(([id, { isReleased }]) =>
      isReleased && !isRetired(id) ? id : [],
    ),
    'sealed for a merge': all.flatMap(([id, { sealedFor }]) =>
      sealedFor === undefined ? [] : `${id} into ${sealedFor}`,
    ),
  };
  return Object.entries(kinds).flatMap(([kind, ids]) =>
    ids.length === 0 ? [] : `${kind}: ${ids.join(', ')}`,
  );
}

function headLines({ path, engine }: ClosedStore, { node, survey }: WalReport): string[] {
  const { engine: name, version } = engine.format;
  const head = `${path}: engine ${name}, version ${version}`;
  const unknown = 'the node that it belongs to cannot be read';
  if (node === undefined) return [head, unknown];
  const { nodeId, clusterId, incarnation, members, partitionCount, isFormed } = node;
  // In a damaged store, missing metadata may be what was damaged.
  if (nodeId === undefined || clusterId === undefined)
    return [head, survey.damageCount === 0 ? 'no node has used it yet' : unknown];
  const list = members
    .map(({ nodeId: id, endpoint }) => (endpoint === undefined ? id : `${id}=${endpoint}`))
    .join(', ');
  return [
    head,
    `node ${nodeId}, cluster ${clusterId}, start ${incarnation}`,
    `${isFormed ? 'formed' : 'being formed'} by ${list}; ${partitionCount} partitions`,
  ];
}

function damagesText({ damageCount }: StoreSurvey): string {
  return damageCount === 1 ? '1 place is damaged' : `${damageCount} places are damaged`;
}

function damageLine({ partitionId, index, lastIndex, file, what }: StoreDamage): string {
  const range = lastIndex === undefined ? `${index} …` : `${index} … ${lastIndex}`;
  const place = [
    ...(partitionId === undefined ? [] : [`partition ${partitionId}`]),
    ...(index === undefined ? [] : [index === lastIndex ? `index ${index}` : `index ${range}`]),
    ...(file === undefined ? [] : [`file ${file}`]),
  ];
  return `damaged: ${place.length === 0 ? 'the store' : place.join(', ')}: ${what}`;
}

function total(survey: StoreSurvey, of: (partition: SurveyedPartition) => number): number {
  return survey.partitions.reduce((sum, partition) => sum + of(partition), 0);
}

function entryLine(entry: Entry): string {
  const { kind, type, timestamp, data } = describeEntry(entry);
  const time = timestamp === undefined ? '-' : formatTimestamp(timestamp);
  const { text, hex, bytes, isTruncated } = dataPreview(data);
  const rest = isTruncated ? `… (${bytes} bytes)` : '';
  const body = text === undefined ? `0x${hex}` : JSON.stringify(text);
  return linesText([
    `${entry.index}  term ${entry.term}  ${kind}  ${type ?? '-'}  ${time}  ${body}${rest}`,
  ]);
}

function entryJson(entry: Entry): string {
  const { kind, type, timestamp, data } = describeEntry(entry);
  const { text, hex, bytes, isTruncated: isCut } = dataPreview(data);
  const { index, term } = entry;
  return jsonLine({ index, term, kind, type, timestamp, text, hex, bytes, isCut });
}

/** The beginning of the data: as text if it is text, and otherwise in hexadecimal. */
function dataPreview(data: Uint8Array | string): {
  readonly text: string | undefined;
  readonly hex: string | undefined;
  readonly bytes: number;
  readonly isTruncated: boolean;
} {
  if (typeof data === 'string')
    return { text: data, hex: undefined, bytes: data.length, isTruncated: false };
  const part = data.subarray(0, shownBytesMax);
  const isTruncated = part.byteLength < data.byteLength;
  // The last character may be incomplete. It is then left out.
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(part, { stream: isTruncated });
  const isText = !/[\p{Cc}\uFFFD]/u.test(text.replaceAll(/[\t\n\r]/g, ''));
  const bytes = data.byteLength;
  if (isText) return { text, hex: undefined, bytes, isTruncated };
  return { text: undefined, hex: Buffer.from(part).toString('hex'), bytes, isTruncated };
}

function jsonLine(value: unknown): string {
  return linesText([
    JSON.stringify(value, (_, each: unknown) => (each === undefined ? null : each)),
  ]);
}
