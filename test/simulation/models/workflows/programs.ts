// Draws the programs of generated workflows. A program is a tree of parts, which `functions.ts`
// interprets. Its names are unique, also among its children, so a name identifies an effect.

import { must } from '../../../../src/base/assert.ts';
import type { Random } from '../../../../src/base/random.ts';
import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';

/** Deployments raise the version of the code from 0 to this. */
export const lastVersion = 3;

/**
 * How the other system treats a step. One that is `down` or `hangs` does so until the operator
 * repairs it. One that `blocks` pauses its worker for longer than a lease.
 */
export type Manner = 'sound' | 'flaky' | 'down' | 'slow' | 'hangs' | 'blocks' | 'unstorable';

export interface StepPart {
  readonly kind: 'step';
  readonly name: string;
  readonly manner: Manner;
  readonly undo: 'sound' | 'flaky' | 'down' | undefined;
  readonly attempts: number;
  readonly timeoutMs: number | undefined;
  readonly heedsSignal: boolean;
  /** The first version that has the step, or the first that no longer has it. */
  readonly addedIn?: number;
  readonly removedIn?: number;
  /** The step that the deployment which adds this one removes in its place. */
  readonly replaces?: string;
}

/** A wait as the manual teaches it. Without `isAny`, it has one signal, and its timeout throws. */
export interface WaitPart {
  readonly kind: 'wait';
  readonly name: string;
  readonly isAny: boolean;
  readonly signals: readonly string[];
  /** A deployment adds this signal to the list. */
  readonly added?: { readonly signal: string; readonly version: number } | undefined;
  readonly timeoutMs: number;
  readonly onSignal: StepPart | undefined;
  readonly onTimeout: StepPart | undefined;
}

/** An invoice as release 0.4.0 taught it: a raced wait sets a flag, which is read after a sleep. */
export interface FlagPart {
  readonly kind: 'flag';
  readonly name: string;
  readonly collect: StepPart;
}

/** What operators send besides the signals of an inbox. No wait lists `stray`. */
export const signalNames = ['a', 'a', 'b', 'b', 'cancel', 'cancel', 'paid', 'stray'] as const;

export interface CallPart {
  readonly kind: 'call';
  readonly name: string;
  readonly hasUndo: boolean;
  /** The percentages of the call and of its undo that are refused. */
  readonly refusals: readonly [call: number, undo: number];
}

/** What one run does. After each lap but the last, it continues as new, with the same names. */
export interface Program {
  readonly body: Part;
  readonly lapCount: number;
}

export interface ChildPart extends Program {
  readonly kind: 'child';
  readonly name: string;
  readonly hasUndo: boolean;
}

/** The ways in which people write a loop over the signals `add` and `end`. */
const inboxStyles = ['any', 'newWaits', 'keptEnd', 'keptBoth', 'timeout'] as const;

/** What stands between a wait and the race. All but the first two are asynchronous functions. */
const wrappings = ['none', 'then', 'awaited', 'returned', 'nested', 'raced', 'mapped'] as const;
export type Wrapping = (typeof wrappings)[number];

export interface InboxPart {
  readonly kind: 'inbox';
  readonly name: string;
  readonly style: (typeof inboxStyles)[number];
  readonly wrappings: Readonly<Record<'add' | 'end' | 'timer', Wrapping>>;
  /** The timer is a function that ends with a step. */
  readonly reminds: boolean;
  /** The loop sleeps between two races. */
  readonly pauses: boolean;
  /** The first wait for `add` has the name of its signal, as if no other were to follow. */
  readonly isFirstPlain: boolean;
}

type Leaf = StepPart | CallPart | ChildPart;

export type Part =
  | Leaf
  | InboxPart
  | WaitPart
  | FlagPart
  | { readonly kind: 'sleep'; readonly name: string; readonly ms: number }
  | { readonly kind: 'sequence' | 'all'; readonly parts: readonly Part[] }
  | { readonly kind: 'map'; readonly parts: readonly Leaf[]; readonly concurrency: number }
  | { readonly kind: 'race'; readonly name: string; readonly body: Leaf; readonly ms: number }
  | { readonly kind: 'catch'; readonly body: Part; readonly handler: Part }
  /** Pays, and refunds in a `catch` if the body fails. */
  | { readonly kind: 'saga'; readonly name: string; readonly body: Part; readonly throws: boolean }
  /** The function throws, until a deployment corrects it. */
  | { readonly kind: 'bug'; readonly name: string; readonly correctedIn: number };

const features = [
  'call',
  'child',
  'sleep',
  'all',
  'map',
  'laps',
  'race',
  'catch',
  'saga',
  'inbox',
  'wait',
  'flag',
  'bug',
  'changes',
  'timeouts',
  'flaky',
  'down',
  'slow',
  'hangs',
  'blocks',
  'unstorable',
] as const;
export type Features = ReadonlySet<(typeof features)[number]>;

/** Each seed omits some features, so that one cannot always hide the faults of another. */
export function drawFeatures(random: Random): Features {
  return new Set(features.filter(() => random.below(3) > 0));
}

interface Drawing {
  readonly random: Random;
  readonly features: Features;
  nameCount: number;
  /** Only the root of an order gets signals. */
  childDepth: number;
}

/** No part begins a further level once a program has so many names. */
const nameCountEnough = 10;
const depthMax = 3;

const removableCount = 32;

/** The names that steps may have which the deployments up to this version remove. */
export function removedUpTo(version: number): string[] {
  return Array.from({ length: version * removableCount }, (_, at) => `old${at}`);
}

export function drawProgram(random: Random, features: Features): Program {
  const drawing = { random, features, nameCount: 0, childDepth: 0 };
  const parts = drawParts(drawing, 1);
  const insert = (part: Part): unknown => parts.splice(random.below(parts.length + 1), 0, part);
  if (features.has('wait') && random.below(4) === 0) insert(drawWaits(drawing));
  if (features.has('timeouts') && random.below(8) === 0) insert(drawDunning(drawing));
  // The step loses its lease, so that a worker with other code may take the run over.
  if (features.has('changes') && features.has('blocks') && random.below(16) === 0)
    insert(changed(drawing, { ...drawStep(drawing), manner: 'blocks' }, 'replace'));
  if (features.has('inbox') && random.below(4) === 0) insert(drawInbox(random));
  else if (features.has('flag') && random.below(8) === 0)
    insert({ kind: 'flag', name: 'invoice', collect: drawStep(drawing) });
  if (features.has('bug') && random.below(6) === 0) insert(drawBug(drawing));
  return { body: { kind: 'sequence', parts }, lapCount: drawLapCount(drawing) };
}

/** The parts of a program, also those of its children. */
export function partsIn({ body }: Program): Part[] {
  const parts = [body];
  for (const part of parts) {
    if ('parts' in part) parts.push(...part.parts);
    if ('body' in part) parts.push(part.body);
    if ('handler' in part) parts.push(part.handler);
  }
  return parts;
}

/** The program of the child with this name; without a name, the whole one. */
export function programOf(whole: Program, name: string | undefined): Program {
  if (name === undefined) return whole;
  const child = partsIn(whole).find((part) => part.kind === 'child' && part.name === name);
  return must(child as ChildPart | undefined, 'the program has the child');
}

function drawWait(drawing: Drawing): WaitPart {
  const { random, features } = drawing;
  const isAny = random.below(4) > 0;
  const isChanged = isAny && features.has('changes') && random.below(2) === 0;
  const step = (): StepPart | undefined => (random.below(3) === 0 ? drawStep(drawing) : undefined);
  return {
    kind: 'wait',
    name: nameOf(drawing, 'wait'),
    isAny,
    signals: isAny && random.below(2) === 0 ? ['a', 'b'] : [oneOf(random, ['a', 'b'])],
    added: isChanged ? { signal: 'cancel', version: 1 + random.below(lastVersion) } : undefined,
    timeoutMs: oneOf(random, [0, 150, 600, 600, 2_000, 4_000]),
    onSignal: step(),
    onTimeout: step(),
  };
}

/** Two branches that wait, of which one may fail and abandon the other, and a wait after them. */
function drawWaits(drawing: Drawing): Part {
  const { random } = drawing;
  const failing = { ...drawStep(drawing), manner: oneOf(random, ['down', 'sound'] as const) };
  const other: Part = { kind: 'sequence', parts: [failing, drawWait(drawing)] };
  const body: Part = { kind: 'all', parts: [{ ...drawWait(drawing), timeoutMs: 4_000 }, other] };
  const handler: Part = { kind: 'sleep', name: nameOf(drawing, 'sleep'), ms: 300 };
  return { kind: 'sequence', parts: [{ kind: 'catch', body, handler }, drawWait(drawing)] };
}

/** Some bugs strike right after a timeout or a caught error, which is not to blame for them. */
function drawBug(drawing: Drawing): Part {
  const { random, features } = drawing;
  const bug: Part = { kind: 'bug', name: 'bug', correctedIn: 1 + random.below(lastVersion) };
  if (!features.has('wait') || random.below(2) === 0) return bug;
  const body = { ...drawWait(drawing), timeoutMs: 150, onTimeout: undefined };
  const handler: Part = { kind: 'sequence', parts: [] };
  return { kind: 'sequence', parts: [{ kind: 'catch', body, handler }, bug] };
}

/** A charge that may succeed after its timeout, and a second one in its place. */
function drawDunning(drawing: Drawing): Part {
  const late = { manner: 'slow', undo: 'sound', attempts: 1, timeoutMs: 300 } as const;
  return { kind: 'catch', body: { ...drawStep(drawing), ...late }, handler: drawStep(drawing) };
}

function drawInbox(random: Random): InboxPart {
  const wrapping = (): Wrapping => (random.below(4) === 0 ? 'none' : oneOf(random, wrappings));
  return {
    kind: 'inbox',
    name: 'inbox',
    style: oneOf(random, inboxStyles),
    wrappings: { add: wrapping(), end: wrapping(), timer: wrapping() },
    reminds: random.below(3) === 0,
    pauses: random.below(2) === 0,
    isFirstPlain: random.below(3) === 0,
  };
}

function drawLapCount({ random, features }: Drawing): number {
  return features.has('laps') && random.below(6) === 0 ? 2 : 1;
}

function drawParts(drawing: Drawing, depth: number): Part[] {
  return Array.from({ length: 2 + drawing.random.below(2) }, () => drawPart(drawing, depth));
}

function drawPart(drawing: Drawing, depth: number): Part {
  const { random } = drawing;
  const isLast = depth >= depthMax || drawing.nameCount >= nameCountEnough;
  const kinds = ['call', 'sleep', 'child', 'child', 'all', 'map', 'race', 'catch', 'saga'] as const;
  const possible = kinds.slice(0, isLast ? 2 : undefined).filter((it) => drawing.features.has(it));
  const waits = drawing.features.has('wait') && drawing.childDepth === 0 ? ['wait' as const] : [];
  const kind = oneOf(random, [...possible, ...waits, 'step', 'step', 'step'] as const);
  const body = (): Part =>
    random.below(2) === 0
      ? drawPart(drawing, depth + 1)
      : { kind: 'sequence', parts: drawParts(drawing, depth + 1) };
  const leaf = (of: Leaf['kind']): Leaf => {
    if (of === 'step' || !drawing.features.has(of)) return drawStep(drawing);
    const name = nameOf(drawing, of);
    if (of === 'child') {
      const hasUndo = random.below(3) > 0;
      drawing.childDepth += 1;
      const child = { kind: of, name, hasUndo, body: body(), lapCount: drawLapCount(drawing) };
      drawing.childDepth -= 1;
      return child;
    }
    const refusals = [oneOf(random, [0, 0, 0, 50]), oneOf(random, [0, 0, 0, 0, 50])] as const;
    return { kind: of, name, hasUndo: random.below(5) > 0, refusals };
  };
  const anyLeaf = (): Leaf => leaf(oneOf(random, ['step', 'step', 'call', 'child'] as const));
  // The entries of the other items make a guarded one look passed.
  const item = (): Leaf => {
    const part = anyLeaf();
    const isAdded =
      part.kind === 'step' && drawing.features.has('changes') && random.below(2) === 0;
    return isAdded ? { ...part, addedIn: 1 } : part;
  };
  const ms = oneOf(random, [1, 50, 300, 1_000]);
  switch (kind) {
    case 'step':
      return withChange(drawing, drawStep(drawing));
    case 'wait':
      return drawWait(drawing);
    case 'sleep':
      return { kind, name: nameOf(drawing, kind), ms };
    case 'all':
      return { kind, parts: [body(), body()] };
    case 'map':
      return { kind, parts: Array.from({ length: 4 }, item), concurrency: 1 + random.below(2) };
    case 'race':
      return { kind, name: nameOf(drawing, 'deadline'), body: anyLeaf(), ms };
    case 'catch':
      return { kind, body: body(), handler: drawPart(drawing, depthMax) };
    case 'saga':
      return { kind, name: nameOf(drawing, 'pay'), body: body(), throws: random.below(3) > 0 };
    default:
      return leaf(kind);
  }
}

const usualManners = ['flaky', 'down', 'slow'] as const;
const rareManners = ['hangs', 'blocks', 'unstorable'] as const;
const undoManners = ['sound', 'sound', 'sound', 'sound', 'sound', 'flaky', 'down'] as const;

function drawStep(drawing: Drawing): StepPart {
  const { random, features } = drawing;
  const draw = random.below(100);
  const odd = draw < 6 ? oneOf(random, rareManners) : oneOf(random, usualManners);
  return {
    kind: 'step',
    name: nameOf(drawing, 'step'),
    manner: draw < 40 && features.has(odd) ? odd : 'sound',
    undo: random.below(8) === 0 ? undefined : oneOf(random, undoManners),
    attempts: oneOf(random, [1, 2, 3]),
    timeoutMs: features.has('timeouts') && random.below(3) === 0 ? 300 : undefined,
    heedsSignal: random.below(2) === 0,
  };
}

/** Lets a deployment add, remove or replace some steps. */
function withChange(drawing: Drawing, step: StepPart): Part {
  const { random, features } = drawing;
  if (!features.has('changes') || random.below(4) > 0) return step;
  return changed(drawing, step, oneOf(random, ['add', 'remove', 'replace']));
}

function changed({ random, nameCount }: Drawing, step: StepPart, change: string): Part {
  const version = 1 + random.below(lastVersion);
  const name = removedUpTo(version).slice(-removableCount)[nameCount];
  if (name === undefined || change === 'add') return { ...step, addedIn: version };
  // Code that lacks a step cannot follow the way that its failure has led a run.
  const manner = step.manner === 'slow' || random.below(2) === 0 ? 'slow' : 'sound';
  const harmless = { manner, undo: undefined, timeoutMs: undefined } as const;
  const old = { ...step, ...harmless, name, removedIn: version };
  if (change === 'remove') return old;
  return { kind: 'sequence', parts: [{ ...step, addedIn: version, replaces: name }, old] };
}

function nameOf(drawing: Drawing, prefix: string): string {
  return `${prefix}${++drawing.nameCount}`;
}
