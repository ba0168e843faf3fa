// The model of a program without a state machine. It builds its state from the events, saves it at
// random times, and tells its node the saved index. Its files are sometimes lost or replaced by
// older ones. When its node says that entries are missing, it does what the error advises. In
// some runs its listener throws, it also writes to partition 0, or it has a continuous backup.

import { isKommanderError } from '../../../src/base/errors.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { continuousSource, findCut } from '../../../src/offline/backup/continuous-source.ts';
import { withEarlierEntries } from '../../../src/offline/backup/earlier-entries.ts';
import { checkSource } from '../../../src/offline/backup/source.ts';
import type { CommittedEntry, StateMachine } from '../../../src/ports/state-machine.ts';
import { anyOf, oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { profiles } from '../../../src/testing/simulation/plan/profiles.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { answerOf } from './support/model-run.ts';
import { newestRecord } from './support/newest-record.ts';
import { objectsOf } from './support/restores.ts';

const counters = {
  saves: 'states that programs saved',
  resumed: 'starts with a saved state',
  replaced: 'starts with an older file, that of another node, or none',
  refused: 'replicas that stopped because their program lacked compacted entries',
  ready: 'processes that became ready',
  thrown: 'entries at which a listener threw',
  restores: 'restores that reached further back than their bases',
} as const;
type Counter = keyof typeof counters;

/** It has the first `count` entries of a partition, of which the last has `index`. */
interface State {
  readonly index: number;
  readonly count: number;
  /** The first of those entries at which the listener threw. Such a state is never copied. */
  readonly lackedIndex?: number | undefined;
}

/** These lists have one element for each partition, by its id. */
interface Program {
  readonly files: State[];
  readonly states: State[];
  /** The index of the newest state that any program had saved when this one started. */
  readonly savedBefore: number[];
  readonly isNewMachine: boolean;
  /** The index that each refusal has asked for. */
  readonly neededIndexes: Map<number, number>;
  isOpen: boolean;
  hasSystemEntry: boolean;
}

interface Truth {
  readonly run: ModelRun<Counter>;
  /** The indexes of the committed entries. */
  readonly logs: number[][];
  /** Every state that was saved anywhere, in the order of the indexes. */
  readonly saves: State[][];
  readonly disks: Map<object | undefined, State[]>;
  readonly programs: Map<string, Program>;
  /** The listener of this node throws now and then. */
  readonly throwingId: string | undefined;
}

const empty: State = { index: 0, count: 0 };
const rule = 'The saved state and the delivered entries are together every committed entry';

export const model: Model<StateMachine, Counter> = {
  profiles: ['quick', 'standbys', 'fleet', 'snapshots', 'membership', 'disk'],
  counters,
  worksWithoutMachines: true,
  cluster(random, name) {
    // Splits and merges need a state machine.
    const weights = { ...profiles[name].weights, splitRange: 0, mergeRanges: 0, place: 0 };
    const settings = { checkpointEntries: oneOf(random, [10, 40, 250_000]) };
    return { machines: 'none', faults: { ...profiles[name], weights }, settings };
  },
  begin(run) {
    const length = run.settings.partitions + 1;
    const truth: Truth = {
      run,
      logs: Array.from({ length }, () => []),
      saves: Array.from({ length }, () => [empty]),
      disks: new Map(),
      programs: new Map(),
      throwingId: oneOf(run.random, ['a', 'nobody']),
    };
    const writesToSystem = run.random.below(4) === 0;
    const backup = { to: memoryStore(), keep: 10_000 };
    const hasBackup = run.random.below(4) === 0;
    return {
      applied: ({ partitionId, index }) => void truth.logs[partitionId]?.push(index),
      nodeOptions: (nodeId) => ({ ...startProgram(truth, nodeId), ...(hasBackup && { backup }) }),
      async actor(process) {
        const program = truth.programs.get(process.node.nodeId) as Program;
        program.isOpen = true;
        void checkReadiness(truth, process, program);
        void followAdvice(truth, process, program);
        if (writesToSystem) void answerOf(() => process.node.replicate(0, 'note', 'mistaken'));
        await keepSaving(truth, process, program);
      },
      async finish(processes) {
        for (const process of processes) await checkFindings(truth, process);
        if (hasBackup) await checkRestore(truth, backup.to.objects);
      },
    };
  },
};

function startProgram(truth: Truth, nodeId: string): Partial<NodeOptions> {
  const { run, logs, saves, disks } = truth;
  const isNewMachine = !disks.has(run.diskOf(nodeId));
  const files = disks.get(run.diskOf(nodeId)) ?? saves.map(() => empty);
  const isReplaced = !run.isOver && run.random.below(isNewMachine ? 2 : 10) === 0;
  if (isReplaced) {
    run.count('replaced');
    for (const [id, states] of saves.entries())
      files[id] = anyOf(run.random, [empty, ...states.slice(-8)]) ?? empty;
  } else if (files.some(({ index }) => index > 0)) run.count('resumed');
  disks.set(run.diskOf(nodeId), files);
  const last = truth.programs.get(nodeId);
  const wasWhole = last?.isOpen === true && last.neededIndexes.size === 0 && !isReplaced;
  const program: Program = {
    files,
    states: [...files],
    savedBefore: saves.map((states) => states.at(-1)?.index ?? 0),
    isNewMachine,
    neededIndexes: new Map(),
    isOpen: false,
    hasSystemEntry: false,
  };
  truth.programs.set(nodeId, program);
  const take = ({ entry: { partitionId, index } }: { entry: CommittedEntry }): void => {
    program.hasSystemEntry ||= partitionId === 0;
    if (partitionId === 0) return;
    const { count, lackedIndex } = program.states[partitionId] ?? empty;
    const next = logs[partitionId]?.[count];
    run.check(index === next, rule, () => `${nodeId} got ${index} instead of ${next}`, partitionId);
    const throws = nodeId === truth.throwingId && run.random.below(60) === 0;
    const state = {
      index,
      count: count + 1,
      lackedIndex: lackedIndex ?? (throws ? index : undefined),
    };
    program.states[partitionId] = state;
    // As in a database, the next entry hides the gap at once.
    if (lackedIndex !== undefined) save(truth, program, partitionId, state);
    if (!throws) return;
    run.count('thrown');
    throw new Error('the database is locked');
  };
  return {
    savedIndex: (partitionId) => files[partitionId]?.index ?? 0,
    listeners: {
      entryRestored: take,
      entryReplicated: take,
      replicationError({ partitionId, error }) {
        if (!isKommanderError(error, 'ENTRIES_COMPACTED')) return;
        run.count('refused');
        const neededIndex = Number(error.details.firstIndex) - 1;
        program.neededIndexes.set(partitionId, neededIndex);
        const check = (holds: boolean, what: string): void =>
          run.check(holds, what, () => `${nodeId}: ${error.message}`, partitionId);
        const { index } = program.states[partitionId] ?? empty;
        check(index < neededIndex, 'Only a state that lacks entries is refused');
        check(program.isOpen || !wasWhole, 'A node keeps the log after what its program has saved');
        const newest = saves[partitionId]?.at(-1) ?? empty;
        check(newest.index >= neededIndex, 'Some program has saved the state that a node asks for');
      },
    },
  };
}

function save({ run, saves }: Truth, { files }: Program, id: number, state: State): void {
  files[id] = state;
  // Whoever needs a copy gets that of a node whose listener has not failed.
  saves[id]?.push({ ...state, lackedIndex: undefined });
  saves[id]?.sort((a, b) => a.index - b.index);
  run.count('saves');
}

async function checkFindings({ run, programs, throwingId }: Truth, process: ModelProcess) {
  const { nodeId } = process.node;
  const { states, hasSystemEntry } = programs.get(nodeId) as Program;
  const explanation = await within(process, () => process.node.explain());
  if (explanation === undefined) return;
  const reportedIds = explanation.findings
    .filter((each) => each.cause === 'entries-missed' && each.nodeId === nodeId)
    .flatMap(({ partitionIds }) => partitionIds ?? []);
  for (const [id, { lackedIndex }] of states.entries()) {
    const isReported = reportedIds.includes(id);
    const mustBe = id === 0 ? hasSystemEntry : lackedIndex !== undefined;
    const mayBe = id === 0 || nodeId === throwingId;
    const what = () =>
      `${nodeId} lacks ${lackedIndex}, and reports the partitions [${reportedIds}]`;
    run.check(isReported ? mayBe : !mustBe, 'A state that lacks an entry is reported', what, id);
  }
}

/** A state that fits any recovery point of the last span fits the newest one too. */
async function checkRestore({ run }: Truth, stored: Map<string, Uint8Array>) {
  const objects = objectsOf(stored);
  const spans = (await newestRecord(objects))?.spans ?? [];
  if (spans.length === 0) return;
  const oldest = await continuousSource(
    objects,
    await findCut(objects, spans, spans.at(-1)?.fromMs),
  );
  const last = await findCut(objects, spans, undefined);
  const plain = await continuousSource(objects, last);
  const source = await withEarlierEntries(plain, { objects, spans, last });
  await checkSource(source);
  for (const [id, { baseIndex }] of source.copies.entries()) {
    if (baseIndex < (plain.copies[id]?.baseIndex ?? 0)) run.count('restores');
    const isWhole = id === 0 || baseIndex <= (oldest.copies[id]?.baseIndex ?? 0);
    run.check(isWhole, 'A restore has all entries that the backup keeps', () => `${baseIndex}`, id);
  }
}

async function keepSaving(truth: Truth, process: ModelProcess, program: Program) {
  const { run } = truth;
  const pauseMsMax = oneOf(process.random, [50, 500, 5_000]);
  while (!run.isOver) {
    const id = 1 + process.random.below(run.settings.partitions);
    const state = program.states[id] ?? empty;
    // Entries keep arriving while the file is written.
    await process.sleep(1 + process.random.below(pauseMsMax));
    if (state.index <= (program.files[id] ?? empty).index || state.index === state.lackedIndex)
      continue;
    save(truth, program, id, state);
    if (process.random.below(4) === 0) await answerOf(() => process.node.checkpoint(id));
  }
}

/** A node that has said that it is ready must not turn out to have lacked the state all along. */
async function checkReadiness({ run }: Truth, { node }: ModelProcess, program: Program) {
  if ((await answerOf(() => node.waitForReady())).kind !== 'done') return;
  run.count('ready');
  const isBehind = program.states.some(({ index }, id) => index < (program.savedBefore[id] ?? 0));
  run.check(
    program.neededIndexes.size === 0 &&
      !(run.settings.keepsVoters && program.isNewMachine && isBehind),
    'A node whose program lacks the state is not ready',
    () => `${node.nodeId} is ready with ${JSON.stringify(program.states)}`,
  );
}

/** After a refusal, takes a state that the error allows, and restarts. */
async function followAdvice({ run, saves }: Truth, process: ModelProcess, program: Program) {
  const { node, random } = process;
  const { electionMs, keepsVoters } = run.settings;
  while (program.neededIndexes.size === 0) await process.sleep(electionMs);
  if (!run.isOver) await process.sleep(oneOf(random, [1, 1, 5, 15]) * electionMs);
  const { roster, partitions } = node.status();
  const hasVote = roster.some(({ nodeId, voterOf }) => nodeId === node.nodeId && voterOf.length);
  for (const [id, neededIndex] of program.neededIndexes) {
    // A first member has its vote from the beginning.
    const hasNeverHadIt =
      partitions[id]?.lastIndex === 0 && partitions[id].confState.voters.length === 0;
    run.check(
      !(keepsVoters && hasNeverHadIt && hasVote),
      'A new machine gets no vote until its program has the state',
      () => `${node.nodeId} votes`,
    );
    const states = saves[id]?.filter(({ index }) => index >= neededIndex) ?? [];
    program.files[id] = states.at(run.isOver ? -1 : oneOf(random, [0, -1])) ?? empty;
  }
  process.restart(random.below(electionMs));
}
