// Every process of the model of subscriptions shows the count of one key by a live query and by a
// subscription of that key, and the sum of all counts by another live query. None of them ends, or
// goes back, and soon after the faults all show the present.

import { isKommanderError } from '../../../../src/base/errors.ts';
import type { Counts } from '../subscriptions.ts';
import { type ModelProcess, type ModelRun, within } from './model.ts';
import { answerOf } from './model-run.ts';

export const viewerCounters = {
  answers: 'answers of live queries',
  keyEvents: 'events that subscriptions of one key got',
} as const;

interface Viewer {
  readonly name: string;
  /** Undefined for the sum. */
  readonly key: string | undefined;
  shown: number | undefined;
  /** The code of the error that has ended it. */
  end?: string;
}

export interface Viewers {
  readonly run: ModelRun<keyof typeof viewerCounters>;
  readonly service: Counts;
  /** Whether the journal may drop what a subscription without a hold has not read. */
  readonly mayDrop: boolean;
  readonly all: Map<ModelProcess, readonly Viewer[]>;
}

/** Far less than the minute for which a live query would wait for a lost answer. */
const presentWithinMs = 30_000;

const sumOf = (counts: readonly (readonly [string, number])[]): number =>
  counts.reduce((sum, [, count]) => sum + count, 0);

export async function runViewers(
  { run, service, mayDrop, all }: Viewers,
  process: ModelProcess,
  end: Promise<void>,
): Promise<void> {
  const { node, random, clock } = process;
  const ending = new AbortController();
  void end.then(() => clock.input(() => ending.abort()));
  const { signal } = ending;
  const key = run.key(random.below(3));
  const handles = node.service(service);
  function show(viewer: Viewer, count: number): void {
    const rule = 'No answer is older than the one before it';
    run.check(
      count >= (viewer.shown ?? 0),
      rule,
      () => `${viewer.name}: ${viewer.shown}, ${count}`,
    );
    viewer.shown = count;
  }
  async function followKey(viewer: Viewer): Promise<void> {
    const options = { key, from: { query: 'one', input: key }, signal } as const;
    for await (const { state, event } of node.subscribe(service, options)) {
      if (state !== undefined) show(viewer, state.answer);
      if (event === undefined) continue;
      const rule = 'A subscription of one key gets its events in order, each once';
      const isNext = event.key === key && event.data === (viewer.shown ?? 0) + 1;
      run.check(isNext, rule, () => `${key} had ${viewer.shown}, then ${event.key} ${event.data}`);
      viewer.shown = event.data;
      run.count('keyEvents');
    }
  }
  async function followLive<Answer>(
    viewer: Viewer,
    answers: AsyncIterable<Answer>,
    countOf: (answer: Answer) => number,
  ): Promise<void> {
    for await (const answer of answers) {
      show(viewer, countOf(answer));
      run.count('answers');
    }
  }
  async function view(viewer: Viewer, follow: () => Promise<void>): Promise<void> {
    while (!signal.aborted && viewer.end === undefined)
      await follow().catch(async (error: unknown) => {
        if (!isKommanderError(error)) throw error;
        const isDue = error.code === 'NODE_WIPED' || (mayDrop && error.code === 'CURSOR_GONE');
        if (isDue) await process.sleep(100);
        else viewer.end = error.code;
      });
  }
  const one: Viewer = { name: 'a live query of one key', key, shown: undefined };
  const sum: Viewer = { name: 'a live query of all keys', key: undefined, shown: undefined };
  const events: Viewer = { name: 'a subscription of one key', key, shown: undefined };
  all.set(process, [one, sum, events]);
  await Promise.all([
    view(one, () => followLive(one, handles.one.live(key, { signal }), (count) => count)),
    view(sum, () => followLive(sum, handles.all.live(undefined, { signal }), sumOf)),
    view(events, () => followKey(events)),
  ]);
}

export async function checkPresent(
  { run, service, all }: Viewers,
  processes: readonly ModelProcess[],
): Promise<void> {
  let behind = ['no process has answered'];
  for (let round = 0, endMs = run.nowMs() + presentWithinMs; run.nowMs() < endMs; round++) {
    await run.sleep(200);
    const asked = processes[round % processes.length];
    const answer =
      asked && (await within(asked, () => answerOf(() => asked.node.service(service).all())));
    if (answer?.kind !== 'done') continue;
    const counts = new Map(answer.value);
    behind = processes.flatMap((process) =>
      (all.get(process) ?? []).flatMap(({ name, key, shown, end }) => {
        const present = key === undefined ? sumOf(answer.value) : (counts.get(key) ?? 0);
        if (end === undefined && shown === present) return [];
        return `on ${process.node.nodeId}, ${name} shows ${shown} for ${present}; end: ${end}`;
      }),
    );
    if (behind.length === 0) return;
  }
  const rule = 'Soon after the faults, every live query and subscription shows the present';
  run.check(false, rule, () => behind.join('\n'));
}
