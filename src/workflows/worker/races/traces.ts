// The promises of a workflow's function as a graph, which `tracer.ts` records. An edge leads from a
// promise to the one that waits for it. The paths from a step or wait tell whether the function
// still waits for it, or has left it behind in a race. A contest is one call of a promise
// combinator, such as `Promise.race`.

/** What is known of one promise. */
export interface Trace {
  /**
   * - `answer`: the promise of a step or wait.
   * - `function`: the promise of an asynchronous function.
   * - `callback`: what `then` has returned.
   * - `contest`: a race that is written by hand, with `new Promise`, and has been decided.
   * - `root`: stands for whoever waits outside of the graph, such as the worker.
   */
  kind: 'answer' | 'function' | 'callback' | 'contest' | 'other' | 'root';
  /**
   * The function that created the promise. While unused, the promise has lost if that function has.
   */
  maker: Trace | undefined;
  /**
   * For a `callback`: the `new Promise` that it may settle, as in the hand-written race
   * `new Promise((resolve) => { a.then(resolve); b.then(resolve); })`.
   */
  readonly host?: Trace | undefined;
  uses: Use[];
  /** The last round in which the function has used it; undefined if it never has. */
  lastRound: number | undefined;
  isSettled: boolean;
  /**
   * The promise has lost a contest. This flag replaces the entry in `uses`, because a loop that
   * races the same promise would add an entry in each iteration.
   */
  hasLost: boolean;
  /**
   * It settled with a value other than `undefined` after a contest was decided, which discarded the
   * value.
   */
  hasValueDropped?: boolean;
}

/** An edge of the graph: the promise `by` waits for the promise that has this use. */
export type Use =
  | { readonly kind: 'await' | 'then'; readonly by: Trace }
  | {
      readonly kind: 'contest';
      readonly by: Trace;
      /** Whether the contest was decided before this promise had settled. */
      readonly isLost: () => boolean;
    };

/**
 * How strongly a promise is waited for. Of several paths, the strongest counts. Weakest first:
 *
 * - `unused`: nothing waits for it so far, apart from callbacks.
 * - `lost`: it has lost a race, or all that wait for it have.
 * - `detached`: a function or race waits for it, but nothing waits for that function or race so
 *   far.
 * - `awaited`: the workflow's function waits for it.
 */
const attentions = ['unused', 'lost', 'detached', 'awaited'] as const;
/** One of `attentions`. */
export type Attention = (typeof attentions)[number];

/** Whether, and through which promises, the function still waits for a pending promise. */
export interface Standing {
  readonly attention: Attention;
  /** The promise, and all that wait for it. */
  readonly traces: readonly Trace[];
}

/**
 * The longest path that is followed; a promise with a longer one counts as awaited. A function that
 * calls itself for each iteration makes such paths.
 */
export const pathLengthMax = 500;

/** Creates the trace of a promise that nothing has used yet. */
export function newTrace(kind: Trace['kind'], maker?: Trace, host?: Trace): Trace {
  return { kind, maker, host, uses: [], lastRound: undefined, isSettled: false, hasLost: false };
}

/** Whether nothing waits for a promise, or has ever done so. */
export function isUnused({ uses, hasLost }: Trace): boolean {
  return uses.length === 0 && !hasLost;
}

/**
 * Determines how strongly a pending promise is waited for, by depth-first search of its waiters.
 */
export function standingOf(start: Trace): Standing {
  const visited = new Map<Trace, Attention>();
  const visit = (trace: Trace, length: number): Attention => {
    if (trace.kind === 'root' || length > pathLengthMax) return 'awaited';
    const earlier = visited.get(trace);
    if (earlier !== undefined) return earlier;
    // A placeholder breaks cycles: a function may await a promise whose `maker` it is.
    visited.set(trace, 'unused');
    const attention = attentionOf(trace, (next) => visit(next, length + 1));
    visited.set(trace, attention);
    return attention;
  };
  return { attention: visit(start, 0), traces: [...visited.keys()] };
}

/** Whether the function has gone on without a promise, and has not come back to it. */
export function isLost(trace: Trace | undefined): boolean {
  return trace !== undefined && standingOf(trace).attention === 'lost';
}

/** The last round in which the function has used any of these promises; 0 if it never has. */
export function lastUseOf(traces: readonly Trace[]): number {
  return traces.reduce((last, { lastRound = 0 }) => Math.max(last, lastRound), 0);
}

/** Whether code of the function runs when this promise settles, even if it has lost a race. */
export function hasCodeBehind({ uses }: Trace): boolean {
  return uses.some(({ kind }) => kind !== 'contest');
}

/**
 * Whether the promise's outcome was discarded: it flowed, directly or through `then`, only into
 * contests that it had lost. An `await` receives the outcome, even if the awaiting function itself
 * has lost a race.
 */
export function isUnheard(start: Trace): boolean {
  if (start.uses[0]?.kind === 'await') return false;
  const traces = [start];
  for (const trace of traces) {
    dropLostUses(trace);
    if (trace.uses.some(({ kind }) => kind !== 'then')) return false;
    traces.push(...trace.uses.map(({ by }) => by));
  }
  return traces.some(({ hasLost }) => hasLost);
}

function attentionOf(trace: Trace, visit: (next: Trace) => Attention): Attention {
  dropLostUses(trace);
  if (isUnused(trace)) return attentionOfUnused(trace, visit);
  let strongest: Attention = trace.hasLost ? 'lost' : 'unused';
  for (const { kind, by } of trace.uses) {
    // A function or race that nothing uses yet still waits for this promise. A mere callback that
    // nothing uses does not count as waiting.
    const waiterAttention = visit(by);
    const attention =
      waiterAttention === 'unused' && kind !== 'then' ? 'detached' : waiterAttention;
    if (attentions.indexOf(attention) > attentions.indexOf(strongest)) strongest = attention;
  }
  return strongest;
}

/** A promise that nothing has used yet counts as lost if the function that made it has lost. */
function attentionOfUnused(trace: Trace, visit: (next: Trace) => Attention): Attention {
  if (trace.host?.kind === 'contest') return 'lost';
  // Skip makers that have returned, up to the nearest one that is still pending.
  while (trace.maker?.isSettled) trace.maker = trace.maker.maker;
  return trace.maker !== undefined && visit(trace.maker) === 'lost' ? 'lost' : 'unused';
}

function dropLostUses(trace: Trace): void {
  const kept = trace.uses.filter((use) => use.kind !== 'contest' || !use.isLost());
  trace.hasLost ||= kept.length < trace.uses.length;
  trace.uses = kept;
}
