// Packs a waiting workflow run into one string. There may be millions of them, and as objects they
// would take twice the memory, and ten times as long to capture for a checkpoint. The text is part
// of the state, so its form changes only with a new version of the service.

import { must } from '../../base/assert.ts';
import type { Entry } from './entries.ts';
import type { PackedRun, Run } from './state.ts';
import { valueIn, valueText } from './value-text.ts';

/** A larger run stays as it is: packing it again at each of its waits would take too long. */
export const packLimits = { sizeMax: 16_384, valueCountMax: 4_096 } as const;

type Rest = Record<string, unknown>;
type PackedEntry = [
  Entry['name'],
  Entry['kind'],
  Entry['state'],
  size: number,
  atMs: number,
  Rest?,
];
type Fields = [
  startedAtMs: number,
  sinceMs: number,
  size: number,
  inputSize: number,
  history: PackedEntry[],
  waits: number[],
  rest: Rest,
];

/**
 * The run as a string; undefined if it must stay an object. Layout: three lines of JSON, with the
 * `uid`, the name of the first wait, and the `Fields`. In the text, times count from the run's
 * start, and waits are positions in its history.
 */
export function packRun(run: Run): PackedRun | undefined {
  if (run.status !== 'waiting' || run.lossCount > 0 || run.size > packLimits.sizeMax)
    return undefined;
  const {
    key: _key,
    status: _status,
    lossCount: _lossCount,
    uid,
    stamp,
    startedAtMs,
    sinceMs,
    size,
    inputSize,
    history,
    waits = [],
    ...rest
  } = run;
  const waitPositions = waits.map((wait) => history.indexOf(wait));
  if (waitPositions.includes(-1)) return undefined;
  const fields: Fields = [
    startedAtMs,
    sinceMs - startedAtMs,
    size,
    inputSize,
    history.map((entry) => packedEntry(entry, startedAtMs)),
    waitPositions,
    definedIn({ ...rest, stamp: stamp === uid ? undefined : stamp }) ?? {},
  ];
  const text = valueText(fields, packLimits.valueCountMax);
  // Unlike `+`, this makes one string and not a tree of them.
  return text && [JSON.stringify(uid), JSON.stringify(waits[0]?.name ?? ''), text].join('\n');
}

/** The reverse of `packRun`, except that a field which was undefined is absent. */
export function unpackRun(key: string, text: PackedRun): Run {
  // The uid is parsed to get a new string. A slice would keep the whole text alive, for as long as
  // a timer has the uid in its id.
  const uid = JSON.parse(text.slice(0, text.indexOf('\n'))) as string;
  const fields = valueIn(text.slice(text.lastIndexOf('\n') + 1)) as Fields;
  const [startedAtMs, sinceMs, size, inputSize, entries, waitPositions, rest] = fields;
  const history = entries.map(
    ([name, kind, state, size, atMs, more]): Entry => ({
      name,
      kind,
      state,
      size,
      atMs: startedAtMs + atMs,
      ...more,
    }),
  );
  const waits = waitPositions.map((at) =>
    must(history[at], 'the waits of a run are in its history'),
  );
  return {
    key,
    uid,
    stamp: uid,
    input: undefined,
    inputSize,
    startedAtMs,
    status: 'waiting',
    sinceMs: startedAtMs + sinceMs,
    history,
    size,
    waits: waits.length === 0 ? undefined : waits,
    lossCount: 0,
    ...rest,
  };
}

/** The `uid` of a run, without unpacking it, for a search through all runs. */
export function uidOf(run: Run | PackedRun): string {
  return typeof run === 'string' ? run.slice(1, run.indexOf('\n') - 1) : run.uid;
}

/** The status of a run, without unpacking it. */
export function statusOf(run: Run | PackedRun): Run['status'] {
  return typeof run === 'string' ? 'waiting' : run.status;
}

/** The name of a run's first wait as JSON, without unpacking the run. */
export function firstWaitOf(run: Run | PackedRun): string {
  if (typeof run !== 'string') return JSON.stringify(run.waits?.[0]?.name ?? '');
  const from = run.indexOf('\n') + 1;
  return run.slice(from, run.indexOf('\n', from));
}

/** Whether a run may have both an unread signal and a `waitForAny`, without unpacking it. */
export function mayHaveUnlisted(run: Run | PackedRun): boolean {
  if (typeof run === 'string') return run.includes('"signals":[{') && run.includes('"signals":["');
  return !!run.signals?.length && run.waits?.some(({ signals }) => signals) === true;
}

function packedEntry(
  { name, kind, state, size, atMs, ...rest }: Entry,
  startMs: number,
): PackedEntry {
  const entry: PackedEntry = [name, kind, state, size, atMs - startMs];
  const more = definedIn(rest);
  if (more !== undefined) entry.push(more);
  return entry;
}

function definedIn(fields: Rest): Rest | undefined {
  let defined: Rest | undefined;
  for (const name of Object.keys(fields)) {
    if (fields[name] === undefined) continue;
    defined ??= {};
    defined[name] = fields[name];
  }
  return defined;
}
