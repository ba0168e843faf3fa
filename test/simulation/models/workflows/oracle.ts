// The rules of docs/internals/workflow-rules.md as an interpreter of the generated programs. It
// takes a program through the outcomes of a history, one at a time, and says which effects the run
// may have, and which outcomes break a rule. It shares no code with the worker or the service, and
// needs no promises: it knows from the program which branches are abandoned.
//
// Several versions of the code may have written one history. So a step that a deployment adds or
// removes is permitted in any case, and holds the program up only if every worker must wait for it.

import type { FlagPart, Part, StepPart, WaitPart } from './programs.ts';

/** What the oracle reads of a history entry. */
export interface Line {
  readonly name: string;
  readonly kind: string;
  readonly state: string;
  readonly target?: string | undefined;
  readonly value?: unknown;
  readonly error?: { readonly name: string; readonly message: string } | undefined;
  readonly hasUndo?: boolean | undefined;
  /** A retry has kept it, after something that it has dropped. */
  readonly isOptional?: boolean;
  /** Absent in an entry that is being written. */
  readonly atMs?: number;
  readonly dueMs?: number | undefined;
}

/** A signal that the service has accepted. Its data is `number`. */
export interface Sent {
  readonly name: string;
  readonly number: number;
  readonly atMs: number;
  /** The newest version of the code that a worker had then. */
  readonly version: number;
}

/** One history, and what is known beside it. */
export interface Case {
  readonly body: Part;
  readonly history: readonly Line[];
  /** Oldest first, without those that earlier histories of the run have used up. */
  readonly signals: readonly Sent[];
  /** The version of the worker whose write has made this entry, if one has. */
  readonly versionAt: (line: Line) => number | undefined;
}

export interface Breach {
  readonly rule: string;
  readonly what: string;
  /** The outcome that breaks the rule, if one does. */
  readonly line?: Line;
}

export interface Verdict {
  /** The steps, calls, children and waits that may have begun, and after how many entries. */
  readonly asked: Map<string, number>;
  /** Those whose results the function has got. */
  readonly received: Set<string>;
  /** The numbers of the signals that are used up. */
  readonly taken: Set<number>;
  readonly breaches: Breach[];
  /** The steps of which the history has nothing, nor of the step that they replace. */
  readonly missing: string[];
  /** How the function has ended. `culprit` is the name whose own error it has thrown. */
  end?: { readonly hasReturned: boolean; readonly culprit?: string | undefined };
  /** The run has met a case for which the rules have no answer. */
  mayBeStuck: boolean;
}

export const rules = {
  signal: 'A signal goes to the oldest awaited wait, which takes the oldest signal',
  timeout: 'An awaited wait times out only if no signal has come in time',
  flag: 'A run does not go on without a signal that is held back from its flag',
  guard: 'A guarded step runs only in a run that has not passed it',
  replaced: 'A run that returns has done a replaced step or its replacement',
  replacedOnce: 'No run has the effects of both a replaced step and its replacement',
  effects: 'A run has only the effects that its program and its history permit',
  retry: 'A retry drops an outcome only for its own error, a repeated error, or an undone step',
  refusal: 'A stray unread signal does not make a retry unsafe',
  outdated: 'No wait takes a signal that came after a step which was then undone',
  unsettled: 'A run that has left an effect with an undo is unsettled',
  stuck: 'A run is stuck only where the rules have no answer',
} as const;

/** Where a part goes on. `culprit` is undefined for an error of the function's own. */
interface Branch {
  readonly isAbandoned: () => boolean;
  readonly done: () => void;
  readonly fail: (culprit: string | undefined) => void;
}

export function interpret(given: Case): Verdict {
  return new Interpreter(given).run();
}

/** The signals that a wait lists in one version of the code. */
export function listedIn({ signals, added }: WaitPart, version: number): readonly string[] {
  return added !== undefined && version >= added.version ? [...signals, added.signal] : signals;
}

/**
 * The names whose outcomes a retry must keep, and the one whose outcome it must drop.
 * @param wasKept whether an outcome has outlasted an earlier failure of the run
 */
export function judgeRetry(
  given: Case,
  after: readonly Line[],
  wasKept: (line: Line) => boolean,
): Breach[] {
  const { history } = given;
  const { asked, received, end } = interpret(given);
  // A child undoes its own steps, and a lost step may have been undone in an earlier retry.
  const undone = history.flatMap(({ name, kind, state, target = '' }) => {
    if (kind === 'lost') return [0];
    if (kind === 'child' && state !== 'done') return [asked.get(name) ?? 0];
    if (name.startsWith('undo:')) return [asked.get(name.slice(5)) ?? 0];
    return kind === 'late' ? [asked.get(target) ?? 0] : [];
  });
  const stop = history.find(isStop);
  const isKept = (name: string): boolean => after.some((it) => it.name === name && isOutcome(it));
  return history.slice(0, Math.min(history.findIndex(isStop), ...undone)).flatMap((line) => {
    const { name } = line;
    if (!isOutcome(line) || !asked.has(name)) return [];
    const isUnstorable = name === stop?.target && line.kind === 'step' && received.has(name);
    const mustGo = name === end?.culprit && stop?.kind === 'failure';
    const isSetback =
      line.state === 'failed' || (line.kind === 'signal' && line.value === undefined);
    const isOwnError = end?.culprit === undefined && stop?.error?.name !== 'TypeError';
    if (name === stop?.target && isSetback && isOwnError && wasKept(line)) return [];
    if (isUnstorable || isKept(name) !== mustGo) return [];
    return { rule: rules.retry, what: `${name} is ${mustGo ? 'kept' : 'dropped'}` };
  });
}

function isStop({ kind }: Line): boolean {
  return kind === 'failure' || kind === 'cancel';
}

function isOutcome({ name, state }: Line): boolean {
  return name !== '' && (state === 'done' || state === 'failed');
}

class Interpreter {
  readonly #case: Case;
  /** The history up to the run's failure or cancellation. */
  readonly #forward: readonly Line[];
  readonly #verdict: Verdict = {
    asked: new Map(),
    received: new Set(),
    taken: new Set(),
    breaches: [],
    missing: [],
    mayBeStuck: false,
  };
  /** What has been asked for, and what happens at its outcome. */
  readonly #open = new Map<string, (outcome: Line) => void>();
  readonly #waits = new Map<WaitPart, Branch>();
  /** The numbers of the signals that abandoned waits have got. */
  readonly #borrowed = new Set<unknown>();
  /** How many entries have been read. */
  #length = 0;

  constructor(given: Case) {
    const stopAt = given.history.findIndex(isStop);
    this.#case = given;
    this.#forward = stopAt === -1 ? given.history : given.history.slice(0, stopAt);
  }

  run(): Verdict {
    const verdict = this.#verdict;
    this.#perform(this.#case.body, {
      isAbandoned: () => false,
      done: () => Object.assign(verdict, { end: { hasReturned: true } }),
      fail: (culprit) => Object.assign(verdict, { end: { hasReturned: false, culprit } }),
    });
    // After a retry, an outcome may precede the call that asks for it.
    const pending: Line[] = [];
    for (const line of this.#forward) {
      this.#length += 1;
      if (isOutcome(line)) pending.push(line);
      for (let at = 0; at < pending.length; at++) {
        const resume = this.#open.get(pending[at]?.name ?? '');
        if (resume === undefined) continue;
        const [outcome] = pending.splice(at, 1) as [Line];
        this.#open.delete(outcome.name);
        if (outcome.state === 'done') verdict.received.add(outcome.name);
        resume(outcome);
        at = -1;
      }
    }
    for (const [wait, branch] of this.#waits) this.#noteAbandoned(wait, branch);
    return verdict;
  }

  #perform(part: Part | undefined, branch: Branch): void {
    if (part === undefined) return branch.done();
    const then = (next: () => void): Branch => ({ ...branch, done: next });
    switch (part.kind) {
      case 'step':
        return this.#step(part, branch);
      case 'call':
      case 'child':
      case 'sleep':
        return this.#ask(part.name, branch);
      // The races of its loop have their own rule, in `audit.ts`.
      case 'inbox':
        return branch.done();
      case 'wait':
        return this.#wait(part, branch);
      case 'flag':
        return this.#flag(part, branch);
      case 'sequence':
        return this.#sequence(part.parts, branch);
      case 'all':
        return this.#fanOut(part.parts, Infinity, branch);
      case 'map':
        return this.#fanOut(part.parts, part.concurrency, branch);
      case 'race': {
        const contestant = firstOf(branch);
        this.#perform(part.body, contestant);
        return this.#ask(part.name, contestant);
      }
      case 'catch':
        return this.#perform(part.body, {
          ...branch,
          fail: () => this.#perform(part.handler, branch),
        });
      case 'saga': {
        const refund = (culprit: string | undefined): void =>
          this.#ask(`${part.name} back`, part.throws ? then(() => branch.fail(culprit)) : branch);
        const body = (): void => this.#perform(part.body, { ...branch, fail: refund });
        return this.#ask(part.name, then(body));
      }
      case 'bug': {
        const hasStruck = this.#case.history.find(isStop)?.error?.message.endsWith(part.name);
        return hasStruck ? branch.fail(undefined) : branch.done();
      }
    }
  }

  #ask(name: string, branch: Branch, resume?: (outcome: Line) => void): void {
    this.#verdict.asked.set(name, this.#length);
    const usual = ({ state }: Line): void => (state === 'done' ? branch.done() : branch.fail(name));
    this.#open.set(name, resume ?? usual);
  }

  #sequence([first, ...rest]: readonly Part[], branch: Branch): void {
    if (first === undefined) return branch.done();
    const [next] = rest;
    if (
      first.kind === 'step' &&
      first.addedIn !== undefined &&
      next !== undefined &&
      'name' in next
    )
      this.#checkGuard(first, next.name);
    this.#perform(first, { ...branch, done: () => this.#sequence(rest, branch) });
  }

  #fanOut(parts: readonly Part[], concurrency: number, outer: Branch): void {
    const whole = firstOf(outer);
    const queue = [...parts];
    let [restCount, hasFailed] = [parts.length, false];
    const beginNext = (): void => {
      const part = hasFailed && concurrency < Infinity ? undefined : queue.shift();
      if (part !== undefined) this.#perform(part, item);
    };
    const item: Branch = {
      isAbandoned: whole.isAbandoned,
      done: () => (--restCount === 0 ? whole.done() : beginNext()),
      fail(culprit) {
        hasFailed = true;
        whole.fail(culprit);
      },
    };
    // Older code, which lacks an added item, begins the next one in its place.
    const added = parts.filter(
      (it) =>
        it.kind === 'step' && it.addedIn && this.#forward.some(({ name }) => name === it.name),
    );
    const width = Math.min(concurrency + added.length, parts.length);
    for (let count = 0; count < width; count++) beginNext();
  }

  #step(step: StepPart, branch: Branch): void {
    const { name, addedIn, removedIn, replaces } = step;
    const history = this.#forward;
    const first = history.find((line) => line.name === name);
    if (replaces !== undefined) this.#verdict.asked.set(replaces, this.#length);
    if (replaces !== undefined && !first?.isOptional) this.#checkGuard(step, replaces);
    const isOfEither = (line: Line): boolean => [name, replaces].includes(line.name || line.target);
    if (replaces !== undefined && !history.some(isOfEither)) this.#verdict.missing.push(name);
    if (addedIn !== undefined && first === undefined)
      this.#verdict.mayBeStuck ||= history.some(
        (line) =>
          /^old/.test(line.name || (line.target ?? '')) || (line.kind === 'lost' && !line.target),
      );
    if (removedIn === undefined && (addedIn === undefined || first !== undefined))
      return this.#ask(name, branch);
    this.#ask(name, branch, () => {});
    branch.done();
  }

  /** @param passed a step or wait that lies behind the guard */
  #checkGuard({ name, replaces }: StepPart, passed: string): void {
    const history = this.#forward;
    const isAbout = (line: Line, subject: string): boolean =>
      line.name === subject ||
      (line.kind === 'lost' && line.target === subject && subject === replaces);
    const begunAt = history.findIndex(
      (line) => line.name === name || (line.kind === 'reached' && line.target === name),
    );
    const passedAt = history.findIndex((line) => isAbout(line, passed));
    if (passedAt !== -1 && passedAt < begunAt && history.some((line) => line.name === name))
      this.#verdict.breaches.push({ rule: rules.guard, what: `${name} has run after ${passed}` });
  }

  #wait(wait: WaitPart, branch: Branch): void {
    this.#waits.set(wait, branch);
    this.#ask(wait.name, branch, (outcome) => {
      this.#waits.delete(wait);
      this.#noteAbandoned(wait, branch);
      const hasSignal = outcome.value !== undefined;
      if (!branch.isAbandoned() && hasSignal) this.#take(wait, outcome);
      else if (!branch.isAbandoned()) this.#checkTimeout(wait, outcome);
      else if (hasSignal) this.#checkTaker(undefined, outcome);
      if (branch.isAbandoned()) this.#borrowed.add(outcome.value);
      if (outcome.state === 'failed') branch.fail(wait.name);
      else this.#perform(hasSignal ? wait.onSignal : wait.onTimeout, branch);
    });
  }

  #noteAbandoned(wait: WaitPart, branch: Branch): void {
    const isListed = ({ name }: Sent): boolean => listedIn(wait, Infinity).includes(name);
    this.#verdict.mayBeStuck ||= branch.isAbandoned() && this.#case.signals.some(isListed);
  }

  #beginOf(name: string): number {
    return this.#case.history.findIndex((line) => line.name === name);
  }

  #unread(names: readonly string[]): Sent[] {
    const { taken } = this.#verdict;
    return this.#case.signals.filter((it) => names.includes(it.name) && !taken.has(it.number));
  }

  /** Rule 3: a borrowed signal is unread again only if code that lists it has come to the wait. */
  #isWithinReach({ name, number }: Sent, wait: WaitPart): boolean {
    const { history, versionAt } = this.#case;
    const versions = history.filter((it) => it.name === wait.name).map((it) => versionAt(it) ?? 0);
    // The note of a signal that has returned since does not say which one it was.
    const before = history.slice(
      0,
      history.findLastIndex((it) => it.name === wait.name),
    );
    const mayBeBorrowed = this.#borrowed.has(number) || before.some((it) => it.kind === 'unread');
    return !mayBeBorrowed || listedIn(wait, Math.max(...versions)).includes(name);
  }

  /** The signals that are due to older waits, which may get them only later. */
  #reservedBefore(taker: WaitPart): Set<Sent | undefined> {
    const { history } = this.#case;
    const reserved = new Set<Sent | undefined>();
    for (const [wait, branch] of this.#waits) {
      const { dueMs = 0 } = history[this.#beginOf(wait.name)] ?? {};
      if (branch.isAbandoned() || this.#beginOf(wait.name) > this.#beginOf(taker.name)) continue;
      reserved.add(this.#unread(wait.signals).find((it) => it.atMs < dueMs && !reserved.has(it)));
    }
    return reserved;
  }

  #take(wait: WaitPart, line: Line): void {
    const reserved = this.#reservedBefore(wait);
    const oldest = this.#unread([...wait.signals, line.target ?? '']).find(
      (it) => it.number === line.value || (this.#isWithinReach(it, wait) && !reserved.has(it)),
    );
    if (oldest?.number !== line.value) {
      const what = `${wait.name} has got ${String(line.value)}, and not ${oldest?.number}`;
      this.#verdict.breaches.push({ rule: rules.signal, what, line });
    }
    this.#checkTaker(wait, line);
    this.#verdict.taken.add(line.value as number);
  }

  /** @param taker undefined for an abandoned wait, which comes after all others */
  #checkTaker(taker: WaitPart | undefined, line: Line): void {
    const { history, signals } = this.#case;
    const signal = signals.find(({ number }) => number === line.value);
    const limit = taker === undefined ? history.indexOf(line) : this.#beginOf(taker.name);
    for (const [{ name, signals: listed }, branch] of this.#waits) {
      const at = this.#beginOf(name);
      const isInTime = (signal?.atMs ?? 0) < (history[at]?.dueMs ?? 0);
      if (at === -1 || at > limit || branch.isAbandoned() || !isInTime) continue;
      if (!listed.includes(signal?.name ?? '')) continue;
      const what = `${line.name} has got ${String(line.value)} before ${name}`;
      this.#verdict.breaches.push({ rule: rules.signal, what, line });
    }
  }

  #checkTimeout(wait: WaitPart, line: Line): void {
    const { dueMs = 0 } = this.#case.history.find(({ name }) => name === wait.name) ?? {};
    const unread = this.#unread(listedIn(wait, Infinity));
    const missed = unread
      .filter((it) => this.#isWithinReach(it, wait))
      .find(
        ({ name, atMs, version }) =>
          atMs < dueMs && listedIn(wait, this.#case.versionAt(line) ?? version).includes(name),
      );
    if (missed === undefined) return;
    const what = `${wait.name} has timed out, although ${missed.name} ${missed.number} had come`;
    this.#verdict.breaches.push({ rule: rules.timeout, what, line });
  }

  /** The step `collect` is permitted only if no payment has come by the end of the grace period. */
  #flag({ name, collect }: FlagPart, branch: Branch): void {
    const history = this.#forward;
    const [payment] = this.#unread(['paid']);
    const lastOf = (of: string): Line | undefined => history.findLast((line) => line.name === of);
    const { dueMs = 0 } = history.find((line) => line.name === `${name} grace`) ?? {};
    const isPaid = payment !== undefined && payment.atMs < dueMs;
    this.#verdict.mayBeStuck ||= payment !== undefined;
    if (isPaid && lastOf(collect.name) !== undefined && !lastOf(collect.name)?.isOptional) {
      const what = `${collect.name} has run after the payment ${payment.number}`;
      this.#verdict.breaches.push({ rule: rules.flag, what });
    }
    const decide = (): void =>
      this.#perform(this.#verdict.received.has(name) ? undefined : collect, branch);
    const grace = firstOf({ ...branch, done: () => this.#ask(`${name} grace`, branch, decide) });
    this.#ask(name, branch, ({ value }) => {
      this.#verdict.taken.add(value as number);
      grace.done();
    });
    this.#ask(`${name} term`, grace);
  }
}

/** A branch that goes on at its first outcome, and is abandoned from then on. */
function firstOf(outer: Branch): Branch {
  let isDecided = false;
  const decide = (next: () => void): void => {
    if (isDecided) return;
    isDecided = true;
    next();
  };
  return {
    isAbandoned: () => isDecided || outer.isAbandoned(),
    done: () => decide(outer.done),
    fail: (culprit) => decide(() => outer.fail(culprit)),
  };
}
