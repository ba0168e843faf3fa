// Compares the ledger of an order whose runs have ended with what these runs say of themselves. A
// completed run has each effect once. A failed or cancelled one has none, or names those that
// remain.

import { must } from '../../../../src/base/assert.ts';
import type { RunDetails } from '../../../../src/workflows/index.ts';
import { isSame, standing } from './ledger.ts';
import { rules } from './oracle.ts';
import {
  type Effect,
  expect,
  keyOf,
  type Member,
  type Order,
  type Outcome,
  type Receipt,
  type Result,
  type Scene,
} from './orders.ts';
import { lastVersion, partsIn, removedUpTo } from './programs.ts';
import { planted } from './steps.ts';

/** The runs of one order, by `WORKFLOW/ID`. */
export type Runs = ReadonlyMap<string, RunDetails>;
type Expect = (rule: string, holds: boolean, what: string) => void;

const removableNames = new Set(removedUpTo(lastVersion));

export function audit(scene: Scene, order: Order, runs: Runs): void {
  if (order.isRestored) return;
  const check: Expect = (rule, holds, what) =>
    expect(scene, order, rule, { holds, what, runs: runs.values() });
  const root = runs.get(keyOf(order.root));
  check('A run that was started is kept', root !== undefined || !order.isStarted, 'it is gone');
  const effects = standing(order);
  for (const [site, same] of Map.groupBy(effects, (effect) => effect.site))
    check('No effect happens twice', same.length === 1, `${site} stands ${same.length} times`);
  checkReplacements(order, check);
  for (const effect of effects) checkAccounted({ scene, order, runs, check }, effect);
  for (const { member, name, site, hasUndo, isDenied } of order.isForced ? [] : effects) {
    if (!hasUndo || isDenied || !member.leftOver?.has(name)) continue;
    if (member.isContinued) scene.run.count('leftByEarlierLap');
    check(rules.unsettled, runs.get(keyOf(member))?.isUnsettled === true, `${site} stands`);
  }
  for (const details of runs.values())
    check(
      'A run fails only for a reason that it was given',
      details.status !== 'failed' || expectedFailure.test(details.error ?? ''),
      `${keyOf(details)}: ${details.error}`,
    );
  // A run that has stopped does wait for its steps, and completes only after a retry.
  for (const member of order.isRetried ? [] : order.members.values())
    check(
      'A step that has lost a race does not hold its run',
      member.heldBy === undefined || runs.get(keyOf(member))?.status !== 'completed',
      `${member.path}${member.heldBy} was not aborted`,
    );
  if (!order.isForced) for (const effect of order.effects) checkNotNamed(runs, effect, check);
  if (root?.status === 'completed')
    checkResult({ scene, order, runs, check }, root.result as Result);
}

function checkReplacements(order: Order, check: Expect): void {
  // Nobody can know of an effect that its step has denied.
  const sites = new Set(standing(order).flatMap(({ site, isDenied }) => (isDenied ? [] : site)));
  for (const part of partsIn(order.program)) {
    if (part.kind !== 'step' || part.replaces === undefined) continue;
    for (const path of order.members.keys()) {
      const both = [path + part.name, path + part.replaces];
      check(rules.replacedOnce, !both.every((site) => sites.has(site)), both.join(' and '));
    }
  }
}

/** The text is all that a run keeps of its error. */
const expectedFailure = new RegExp(
  `${planted}|not ended within|not come in time|cancelled|instance of Response|could not be stored|cannot be retried`,
);

function checkResult(books: Books, { outcomes, seen }: Result): void {
  const { scene, order, runs, check } = books;
  checkReliance(books, outcomes);
  for (const site of seen.flatMap((each) => /^skipped (.*)/.exec(each)?.[1] ?? []))
    check('A run skips only a step that older code has passed', order.passed.has(site), site);
  for (const receipt of outcomes.filter((outcome) => typeof outcome === 'object')) {
    const effect = standing(order).find((each) => isSame(each, receipt));
    const what = `its result relies on ${JSON.stringify(receipt)}`;
    check('A completed run has each of its effects', effect !== undefined, what);
    // The laps of a run have the same names.
    if (effect === undefined || effect.member.lap > 0 || effect.member.isContinued) continue;
    const isNamed = runs
      .get(keyOf(effect.member))
      ?.remaining?.some((it) => it.name === effect.name);
    check('A completed run does not name an effect on which it relies', !isNamed, what);
  }
  const numbers = outcomes.filter((outcome) => typeof outcome === 'number');
  check(
    'A run gets its signals once, and in their order',
    numbers.every((number, at) => number === at),
    `it has got ${numbers.join(', ')}`,
  );
  const unread =
    runs.get(keyOf(order.root))?.unreadSignals.filter((it) => /add|end/.test(it)) ?? [];
  check(
    'A signal that was accepted has reached the function, or is unread',
    numbers.length + unread.length >= order.subjects.size,
    `of ${order.subjects.size} signals, it has got ${numbers.length}, and ${unread.length} are unread`,
  );
  if (numbers.length > 1) scene.run.count('signalsRead');
}

/** An order that is shipped for a payment which was refunded breaks this rule. */
function checkReliance({ scene, order, check }: Books, outcomes: readonly Outcome[]): void {
  for (const outcome of outcomes) {
    const effect = typeof outcome === 'object' ? order.effects[outcome.serial] : undefined;
    // Nobody can know of an effect that its step has denied.
    if (effect?.isDenied) continue;
    const serials = effect?.reliesOn ?? order.subjects.get(outcome as number) ?? [];
    for (const { site, serial, undoneBy } of serials.map((at) =>
      must(order.effects[at], 'it was'),
    )) {
      check(
        'A completed run has kept nothing that followed an undone effect',
        undoneBy === undefined,
        `${effect?.site ?? `the signal ${JSON.stringify(outcome)}`} relies on ${serial} of ${site}`,
      );
      if (order.effects.slice(0, serial).some((earlier) => earlier.site === site))
        scene.run.count('reliedOnRepeated');
    }
  }
}

interface Books {
  readonly scene: Scene;
  readonly order: Order;
  readonly runs: Runs;
  readonly check: Expect;
}

/** The run of an effect that stands must account for it, and each run above for its child. */
function checkAccounted({ scene, order, runs, check }: Books, effect: Effect): void {
  let isAboveAlone = false;
  for (let link: Member['parent'] = effect; link !== undefined; link = link.member.parent) {
    const { member, name } = link;
    const details = must(runs.get(keyOf(member)), 'a run with an effect is kept');
    if (isAboveAlone) return;
    // The runs above such a child have ended, and hear no more of it.
    isAboveAlone = order.retriedAlone.has(keyOf(member));
    const isCompleted = details.status === 'completed';
    // What an earlier lap has done is final.
    if (!isCompleted && isEarlierLap(member, details)) return;
    // Code that has dropped a step does without its result on purpose.
    const mayBeDone = member.isContinued === true || isListedAsDone(details, name);
    if (isCompleted && mayBeDone && removableNames.has(name)) return;
    const isNamed = details.remaining?.some(
      (each) => each.name === name || (each.name === undefined && link === effect),
    );
    const isSeen = isCompleted && (details.result as Result).seen.includes(member.path + name);
    // Nobody can know of an effect that its step has denied.
    if (effect.isDenied && link === effect && !isNamed && !isSeen) return;
    if (isNamed) scene.run.count('remainsNamed');
    check(
      isCompleted
        ? 'A completed run names the effects whose results it has not got'
        : 'A failed or cancelled run has no effect, or names those that remain',
      isNamed || isSeen,
      `${effect.site} stands, and ${keyOf(member)} does not name ${name}`,
    );
    if (isCompleted || link !== effect || order.isForced) continue;
    // Other code may have a new step, or a bug, before the step that a lost worker had begun.
    const mayDiffer = scene.features.has('changes') || /PLANTED bug/.test(details.error ?? '');
    const isOutOfReach = mayDiffer && !isListedAsDone(details, name);
    // As after a timeout, the run may never get the result that the undo needs.
    const isAbandoned = order.abandoned.has(effect.key) && !hasResult(details, name);
    check(
      'A failed or cancelled run undoes what it can',
      isOutOfReach || isAbandoned || !(effect.hasUndo && effect.isReliable),
      `${effect.site} stands`,
    );
  }
}

function isListedAsDone({ steps }: RunDetails, name: string): boolean {
  return steps.some((step) => step.name === name && step.status === 'done');
}

function hasResult({ steps }: RunDetails, name: string): boolean {
  return steps.some((step) => step.name === name && step.result !== undefined);
}

/** A run may be cancelled before the function of its next lap begins. Its history is empty then. */
function isEarlierLap({ isContinued, hasReturned }: Member, { steps }: RunDetails): boolean {
  return isContinued ?? (hasReturned === true && steps.every(({ kind }) => kind === 'place'));
}

/** An operator who believes such a report would undo the effect a second time. */
function checkNotNamed(runs: Runs, effect: Effect, check: Expect): void {
  const { member, name, site, undoneBy, hasUndo, isReliable } = effect;
  const details = runs.get(keyOf(member));
  const step = details?.steps.find((each) => each.name === name);
  const isLatest = (step?.result as Receipt | undefined)?.serial === effect.serial;
  if (undoneBy === undefined || !hasUndo || !isReliable || !isLatest || member.lap > 0) return;
  check(
    'No run says of an undone effect that it remains',
    !details?.remaining?.some((each) => each.name === name && each.reason === 'not-undone'),
    `${site} is undone`,
  );
}
