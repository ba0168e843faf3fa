// The model of a program without a state machine. It builds its state from the events, saves it at
// random times, and tells its node the saved index. Its files are sometimes lost or replaced by
// older ones. When its node says that entries are missing, it does what the error advises.

import { isKommanderError } from '../../../src/base/errors.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import type { CommittedEntry, StateMachine } from '../../../src/ports/state-machine.ts';
import { anyOf, oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { profiles } from '../../../src/testing/simulation/plan/profiles.ts';
import type { Model, ModelProcess, ModelRun } from './support/model.ts';
import { answerOf } from './support/model-run.ts';

const counters = {
  saves: 'states that programs saved',
  resumed: 'starts with a saved state',
  replaced: 'starts with an older file, that of another node, or none',
  refused: 'replicas that stopped because their program lacked compacted entries',
  ready: 'processes that became ready',
} as const;
type Counter = keyof typeof counters;

/** It has the first `count` entries of a partition, of which the last has `index`. */
interface State {
  readonly index: number;
  readonly count: number;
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
}

interface Truth {
  readonly run: ModelRun<Counter>;
  /** The indexes of the committed entries. */
  readonly logs: number[][];
  /** Every state that was saved anywhere, in the order of the indexes. */
  readonly saves: State[][];
  readonly disks: Map<object | undefined, State[]>;
  readonly programs: Map<string, Program>;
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
    };
    return {
      applied: ({ partitionId, index }) => void truth.logs[partitionId]?.push(index),
      nodeOptions: (nodeId) => startProgram(truth, nodeId),
      async actor(process) {
        const program = truth.programs.get(process.node.nodeId) as Program;
        program.isOpen = true;
        void checkReadiness(truth, process, program);
        void followAdvice(truth, process, program);
        await keepSaving(truth, process, program);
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
  };
  truth.programs.set(nodeId, program);
  const take = ({ entry: { partitionId, index } }: { entry: CommittedEntry }): void => {
    const { count } = program.states[partitionId] ?? empty;
    const next = logs[partitionId]?.[count];
    run.check(index === next, rule, () => `${nodeId} got ${index} instead of ${next}`, partitionId);
    program.states[partitionId] = { index, count: count + 1 };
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

async function keepSaving({ run, saves }: Truth, process: ModelProcess, program: Program) {
  const pauseMsMax = oneOf(process.random, [50, 500, 5_000]);
  while (!run.isOver) {
    const id = 1 + process.random.below(run.settings.partitions);
    const state = program.states[id] ?? empty;
    // Entries keep arriving while the file is written.
    await process.sleep(1 + process.random.below(pauseMsMax));
    if (state.index <= (program.files[id] ?? empty).index) continue;
    program.files[id] = state;
    saves[id]?.push(state);
    saves[id]?.sort((a, b) => a.index - b.index);
    run.count('saves');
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
