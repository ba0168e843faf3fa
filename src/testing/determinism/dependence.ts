// Finds out whether a state machine depends on the clock or on randomness. Pairs of machines get
// the same entries, but see different fake clocks and random numbers (a `Disguise` each). Reading
// such a source is no mistake in itself, since a machine may measure its own speed or balance a
// tree with it.

import { isDeepStrictEqual } from 'node:util';
import type { CommittedEntry, StateMachine } from '../../ports/state-machine.ts';
import { instanceOf } from '../../services/machine.ts';
import { differenceOf, type Specimen, shown } from './differences.ts';
import { type Disguise, disguised, type NondeterministicCall, newDisguise } from './disguises.ts';

export interface Dependence {
  /** The sources that the machines have read. */
  readonly sources: readonly NondeterministicCall[];
  /** How two machines differed; undefined if none did. */
  readonly difference: string | undefined;
}

export interface Replay {
  /** Returns fresh copies at each call. */
  entries(): readonly CommittedEntry[];
  /** Names an entry in messages. */
  nameOf(entry: CommittedEntry): string;
}

/** One machine of a pair. */
interface Twin {
  readonly disguise: Disguise;
  readonly machine: StateMachine;
  readonly entries: readonly CommittedEntry[];
}

/** Further pairs are tried only if a source was read, until one of these bounds is reached. */
const pairsMax = 16;
const entriesMax = 10_000;
/**
 * The most comparisons of a pair's states during the replay. Comparing only at the end is not
 * enough, since a later entry may overwrite a difference.
 */
const comparisonsMax = 64;

const remedies = {
  clock:
    'Take the time from the command, or from the timestamp of its entry. A service has context.timeMs.',
  randomness:
    'Draw random values and ids before the write, and put them into the command. A service has context.random() and context.newId().',
} as const;

/** Must be called within `withDisguises`. */
export async function findDependence(specimen: Specimen, replay: Replay): Promise<Dependence> {
  // The factory of a raw state machine may name files by the time or by random values, so those
  // must stay unique while it runs. The `initial` of a typed machine never opens files.
  const keepsValuesUnique = instanceOf(specimen.machine()) === undefined;
  const twinOf = async (disguise: Disguise): Promise<Twin> => ({
    disguise,
    machine: await disguised(disguise, () => specimen.machine(), keepsValuesUnique),
    entries: replay.entries(),
  });
  const sources = new Map<string, NondeterministicCall>();
  for (let count = 1; ; count++) {
    const one = await twinOf(newDisguise(count === 1 ? 'low' : 2 * count));
    const other = await twinOf(newDisguise(count === 1 ? 'high' : 2 * count + 1));
    const difference = await differenceOfPair(specimen, replay, [one, other]);
    for (const [name, source] of [...one.disguise.sources, ...other.disguise.sources])
      sources.set(name, source);
    const isEnough = count === pairsMax || count * one.entries.length >= entriesMax;
    if (difference !== undefined || sources.size === 0 || isEnough)
      return { sources: [...sources.values()], difference };
  }
}

/** The mistake, its place and its remedy. */
export function dependenceText({ sources, difference }: Dependence): string {
  const kinds = [...new Set(sources.map(({ kind }) => kind))];
  const what = kinds.map((kind) => (kind === 'clock' ? 'the clock' : kind)).join(' or ');
  return [
    `the state machine depends on ${what || 'something outside its state and its entries, such as a variable, the clock or randomness'}`,
    ...(difference === undefined ? [] : [difference]),
    ...sources.map(({ name, caller }) => `it calls ${name}() ${caller}`),
    ...kinds.map((kind) => remedies[kind]),
  ].join('\n  ');
}

async function differenceOfPair(
  specimen: Specimen,
  replay: Replay,
  [one, other]: readonly [Twin, Twin],
): Promise<string | undefined> {
  const compareStates = async (when: string): Promise<string | undefined> => {
    const states = [
      await specimen.state(one.machine),
      await specimen.state(other.machine),
    ] as const;
    const place = await differenceOf(specimen, states);
    return place && `${when}, the states of two replicas differ ${place}`;
  };
  const readCount = (): number => one.disguise.readCount + other.disguise.readCount;
  let firstDifference = await compareStates('from the beginning');
  let comparisonCount = 0;
  for (const [at, entry] of one.entries.entries()) {
    if (firstDifference !== undefined) return firstDifference;
    const before = readCount();
    const [ours, theirs] = [await outcomeAt(one, at), await outcomeAt(other, at)];
    const isSame = isDeepStrictEqual(ours, theirs);
    // The behaviour of a machine after it has thrown does not matter.
    if (isSame && 'thrown' in ours) return undefined;
    if (!isSame || (readCount() > before && comparisonCount++ < comparisonsMax))
      firstDifference = await compareStates(`after ${replay.nameOf(entry)}`);
    if (!isSame)
      firstDifference ??= `two replicas answer ${replay.nameOf(entry)} with ${shown(ours)} and ${shown(theirs)}`;
  }
  return firstDifference ?? (await compareStates('at the end'));
}

async function outcomeAt(
  { disguise, machine, entries }: Twin,
  at: number,
): Promise<{ readonly result: unknown } | { readonly thrown: true }> {
  try {
    const results = await disguised(disguise, () => machine.apply(entries.slice(at, at + 1)));
    return { result: results?.[0] };
  } catch {
    // The other rules report the error, with the true clock.
    return { thrown: true };
  }
}
