// Shows the oracle what the service has stored. A history does not last: `continueAsNew` empties
// it, and a retry rewrites it. So the commands that do so, or that end a run, are wrapped, and the
// oracle judges each of them when the first replica runs it.

import { type CommandContext, command } from '../../../../src/index.ts';
import { type RunDetails, workflowMachine } from '../../../../src/workflows/index.ts';
import type { Retry, Save, Signal } from '../../../../src/workflows/service/inputs.ts';
import type { Script } from '../../../../src/workflows/service/views.ts';
import { standing } from './ledger.ts';
import { type Breach, type Case, interpret, judgeRetry, type Line, rules } from './oracle.ts';
import {
  expect,
  type Input,
  keyOf,
  type Member,
  type Order,
  pathOf,
  type RunName,
  type Scene,
} from './orders.ts';
import { lastVersion, programOf } from './programs.ts';

type Operation<Given> = ((state: object, given: Given, context: object) => unknown) & {
  readonly options: object;
};

/** One history as a command has found or left it. */
interface Sight {
  readonly order: Order;
  readonly member: Member;
  readonly stamp: string;
  readonly history: readonly Line[];
}

/** What the errors of runs say whose history is ahead of their worker's code. */
export const awaitsDeployment =
  /Either a deployment has changed the workflow|newer code may have done/;

/** The commands `signal`, `save` and `retry`, observed. */
export function observedCommands(scene: Scene): object {
  const seen = new Set<string>();
  function observed<Given>(
    name: 'signal' | 'save' | 'retry',
    observe: (state: object, given: Given, timeMs: number, run: () => unknown) => unknown,
  ): unknown {
    const original = workflowMachine.commands[name] as unknown as Operation<Given>;
    return command(original.options, (state: object, given: Given, context: CommandContext) => {
      const run = (): unknown => original(state, given, context);
      const id = `${context.key} ${context.newId()}`;
      if (seen.has(id)) return run();
      seen.add(id);
      return observe(state, given, context.timeMs, run);
    });
  }
  return {
    signal: observed<Signal>('signal', (_, { id, name, data }, atMs, run) => {
      run();
      const order = scene.orders[Number(id)];
      if (order === undefined) return;
      const subjects = standing(order).filter((it) => it.hasUndo && !it.member.parent);
      const number = data as number;
      order.signals.push({ name, number, atMs, version: scene.workerVersion, subjects });
    }),
    save: observed<Save>('save', (state, write, timeMs, run) =>
      observeSave(scene, { state, write, timeMs }, run),
    ),
    retry: observed<Retry>('retry', (state, name, _, run) => observeRetry(scene, state, name, run)),
  };
}

function ask<Answer>(state: object, query: 'script' | 'history' | 'inspect', given: object) {
  const answer = workflowMachine.definition.queries?.[query] as unknown as Operation<object>;
  return answer(state, given, {}) as Answer | undefined;
}

function sightOf({ orders }: Scene, state: object, name: RunName): Sight | undefined {
  const script = ask<Script>(state, 'script', name);
  const input = script?.input as Input | undefined;
  const order = orders[input?.order ?? -1];
  const member = input && order?.members.get(pathOf(input));
  if (script === undefined || order === undefined || member === undefined) return undefined;
  const page = ask<{ entries: Line[] }>(state, 'history', { run: script.run, from: 0 });
  return { order, member, stamp: script.stamp, history: page?.entries ?? [] };
}

function idOf({ path }: Member, { name, atMs }: Line): string {
  return `${path}${name} ${atMs}`;
}

function caseOf({ order, member, history }: Sight): Case {
  return {
    body: programOf(order.program, member.parent?.name).body,
    history,
    signals: member.parent ? [] : order.signals.filter((it) => !order.usedUp.has(it.number)),
    versionAt: (line) => order.writers.get(idOf(member, line)),
  };
}

function report(scene: Scene, sight: Sight, { rule, what }: Breach): void {
  const lines = sight.history.map((line) => JSON.stringify(line));
  const signals = JSON.stringify(sight.order.signals.map((it) => ({ ...it, subjects: undefined })));
  expect(scene, sight.order, rule, {
    holds: false,
    what: [`${sight.member.path}: ${what}`, signals, ...lines].join('\n      '),
  });
}

function observeSave(
  scene: Scene,
  { state, write, timeMs }: { state: object; write: Save; timeMs: number },
  run: () => unknown,
): unknown {
  const [workflow = '', id = ''] = write.run.split('/');
  const name = { workflow, id };
  const before = write.next && sightOf(scene, state, name);
  const thrownAgain = write.hasThrownAgain && sightOf(scene, state, name);
  const saved = run() as { readonly isHeld: boolean } | undefined;
  const after = saved && sightOf(scene, state, name);
  const version = scene.writers.get(`${write.run} ${write.token}`) ?? 0;
  // The time of the log may stand still, so that later writes have the same one.
  for (const line of after?.history ?? [])
    if (after && line.atMs === timeMs && !after.order.writers.has(idOf(after.member, line)))
      after.order.writers.set(idOf(after.member, line), version);
  if (after && write.changes.some(({ kind }) => kind === 'failure'))
    for (const id of new Set(
      (thrownAgain || after).history.map((line) => idOf(after.member, line)),
    ))
      after.order.failureCounts.set(id, (after.order.failureCounts.get(id) ?? 0) + 1);
  if (saved?.isHeld !== false) return saved;
  if (thrownAgain && after && after.stamp !== thrownAgain.stamp) {
    scene.run.count('retriesJudged');
    const history = [...thrownAgain.history, ...write.changes];
    judgeDropped(scene, { ...thrownAgain, history }, after);
  }
  const { status = '', error = '' } = ask<RunDetails>(state, 'inspect', name) ?? {};
  if (before !== undefined)
    judge(scene, { ...before, history: [...before.history, ...write.changes] }, 'continued', '');
  else if (after !== undefined && status !== 'waiting' && status !== 'ready')
    judge(scene, after, status, awaitsDeployment.test(error) && version < lastVersion ? '' : error);
  return saved;
}

/** @param error of a stuck run; empty if its worker's code may be older than its history */
function judge(scene: Scene, sight: Sight, status: string, error: string): void {
  const { order, member, history } = sight;
  const { asked, received, taken, breaches, missing, end, mayBeStuck } = interpret(caseOf(sight));
  const breach = (rule: string, what: string): void => report(scene, sight, { rule, what });
  const hasReturned = status === 'completed' || status === 'continued';
  scene.run.count('judged');
  // An outcome is judged once, because a retry may put it into other surroundings.
  for (const each of breaches)
    if (each.line === undefined || !order.judged.has(idOf(member, each.line)))
      report(scene, sight, each);
  for (const line of history) order.judged.add(idOf(member, line));
  if (hasReturned && end?.hasReturned !== true) breach(rules.effects, 'it has returned too early');
  // An error may have abandoned the branch of such a step.
  if (hasReturned && missing.length > 0 && history.every(({ state }) => state !== 'failed'))
    breach(rules.replaced, missing.join());
  if (status === 'stuck' && error !== '') {
    scene.run.count('unanswered');
    const mayHaveOutdated = order.hasUndone === true && /came after/.test(error);
    if (awaitsDeployment.test(error) || !(mayBeStuck || mayHaveOutdated))
      breach(rules.stuck, error);
  }
  // A lost worker may have had other code, and so may have gone another way.
  const lost = history.filter(({ kind }) => kind === 'lost').map(({ target }) => target);
  for (const name of [...asked.keys(), ...lost]) member.permitted.add(name);
  if (!member.permitted.has(undefined) && !order.isForced)
    for (const { name } of order.effects.filter((effect) => effect.member === member))
      if (!member.permitted.has(name)) breach(rules.effects, `${name} has taken effect`);
  for (const { number, subjects } of hasReturned && !member.parent ? order.signals : [])
    if (taken.has(number) && subjects.some((it) => it.undoneBy !== undefined && !it.isDenied))
      breach(rules.outdated, `it has taken the signal ${number}`);
  if (taken.size > 0) scene.run.count('signalsJudged');
  if (status === 'continued') for (const number of taken) order.usedUp.add(number);
  const undoable = history.filter(({ hasUndo }) => hasUndo).map((it) => it.name || it.target);
  member.leftOver = new Set(undoable.filter((name = '') => !hasReturned || !received.has(name)));
}

function observeRetry(scene: Scene, state: object, given: Retry, run: () => unknown): unknown {
  const name = { workflow: given.workflow, id: given.id };
  const before = sightOf(scene, state, name);
  if (before === undefined) return run();
  const { order, history, stamp } = before;
  order.hasUndone ||= history.some(
    (line) => line.name.startsWith('undo:') || line.kind === 'child' || line.kind === 'lost',
  );
  const result = run();
  const after = sightOf(scene, state, name);
  const isStopping = ask<RunDetails>(state, 'inspect', name)?.isStopping;
  if (after === undefined || after.stamp === stamp || isStopping || order.isForced) return result;
  scene.run.count('retriesJudged');
  judgeDropped(scene, before, after);
  return result;
}

function judgeDropped(scene: Scene, before: Sight, after: Sight): void {
  const { order, member } = before;
  const wasKept = (line: Line): boolean => (order.failureCounts.get(idOf(member, line)) ?? 0) > 1;
  for (const each of judgeRetry(caseOf(before), after.history, wasKept))
    report(scene, before, { ...each, what: `${keyOf(member)}: ${each.what}` });
}
