// Discovery through a registry that all nodes can reach. Each node announces itself there, renews
// its entry, and reads the entries of the others. This file handles timing, validation and failures
// for all registries; an adapter (`redis.ts`, `etcd.ts`, `consul.ts`, `dns.ts`) only makes the
// requests. When a registry fails, the known nodes stay known, and requests are retried.

import { adapterReused } from '../../base/errors.ts';
import { type Random, seededRandom } from '../../base/random.ts';
import { sleep, wakeableSleep } from '../../base/sleep.ts';
import type { DiscoveredNode, Discovery, DiscoveryContext } from '../../ports/discovery.ts';
import { backoffMs } from '../../ports/pauses.ts';
import type { Endpoint } from '../../ports/transport.ts';
import { checkOwnEndpoint } from '../own-endpoint.ts';
import { type AnswerOutcome, entriesMax, type KnownNodes, takeAnswer } from './known-nodes.ts';
import type { RegistrySettings } from './options.ts';

/**
 * The requests to one registry. Every call ends when its signal is aborted, and is retried when it
 * rejects.
 */
export interface Registry {
  /** Its kind and address, for messages; without secrets. */
  readonly name: string;
  /** Milliseconds between an answer, or an awaited change, and the next request. */
  readonly pauseMs: number;
  /** Announces this node. Undefined when nodes do not write to the registry. */
  readonly announcer?: Announcer;
  /** What to check when this node's entry was written but is missing in the answers. */
  readonly lostEntryAdvice?: string;
  /** All current entries, not validated. Of two with the same node id the earlier one counts. */
  list(signal: AbortSignal): Promise<readonly DiscoveredNode[]>;
  /** Why the last answer may lack existing entries; undefined when it is complete. */
  whyIncomplete?(): string | undefined;
  /**
   * Resolves when the entries may have changed since the last `list`. Undefined: `list` is called
   * every `pauseMs`.
   */
  awaitChange?(signal: AbortSignal): Promise<void>;
  /** Closes the connections. Pending calls reject. */
  close(): void;
}

/** Writes the entry of this node. */
export interface Announcer {
  /**
   * Writes or renews the entry. An entry with the same id and another endpoint is not changed.
   *
   * @returns the endpoint in the entry: that of this node on success
   */
  announce(signal: AbortSignal): Promise<Endpoint>;
  /** Removes the entry if it is this node's. */
  withdraw(signal: AbortSignal): Promise<void>;
}

/** What the adapter of a registry in which nodes announce themselves is made from. */
export interface RegistryParts {
  readonly urls: readonly URL[];
  readonly settings: RegistrySettings;
  readonly context: DiscoveryContext;
}

export interface RegistryRules {
  /**
   * Milliseconds until an entry expires. A node whose entry has disappeared stays known for the
   * same time.
   */
  readonly ttlMs: number;
  /** Milliseconds after which a request counts as failed. */
  readonly timeoutMs: number;
  /**
   * Creates the registry without connecting yet.
   *
   * @throws errors that a retry cannot fix
   */
  connect(context: DiscoveryContext): Promise<Registry>;
}

/** Renewals within the lifetime of an entry, so that one or two may fail. */
const renewalsPerTtl = 3;
/**
 * The first pause after a failure. The pause doubles with every further failure, up to the renewal
 * interval.
 */
const backoffMsMin = 100;
/** The highest number of different failures that are reported before a call succeeds again. */
const failureReasonsMax = 8;
/**
 * The longest wait for a change, further limited to twice `ttlMs`, because a watch may fail
 * silently.
 */
const changeWaitMs = 30_000;
/** The shortest interval at which a removed entry is written again. */
const announceAgainMs = 1_000;
/** Failures become a finding after this time, which a restart of the registry rarely takes. */
const lastingMs = 10_000;

/**
 * Discovery through a registry. `open` does not wait for the first answer.
 *
 * @throws INVALID_OPTION from `open`: other nodes cannot use this node's endpoint
 */
export function registryDiscovery(rules: RegistryRules): Discovery {
  let opening: Promise<OpenRegistry | undefined> | undefined;
  let closing: Promise<void> | undefined;
  return {
    async open(changed, context) {
      if (opening !== undefined || closing !== undefined) throw adapterReused('discovery');
      const connecting = connect(rules, context);
      // The caller gets the error; then there is nothing to close.
      opening = connecting.then(
        (registry) => openRegistry(registry, { rules, context, changed }),
        () => undefined,
      );
      await connecting;
      const open = await opening;
      if (open === undefined || open.closeController.signal.aborted) return;
      open.loops = [keepAnnounced(open), keepReading(open)];
    },
    close() {
      closing ??= (async () => {
        const open = await opening;
        if (open !== undefined) await closeRegistry(open);
      })();
      return closing;
    },
  };
}

async function connect(rules: RegistryRules, context: DiscoveryContext): Promise<Registry> {
  const registry = await rules.connect(context);
  if (registry.announcer !== undefined) checkOwnEndpoint(context);
  return registry;
}

type Operation = 'announce' | 'list' | 'watch';

interface Failures {
  /** Failures in a row. */
  count: number;
  /** The reasons that were reported. */
  readonly reasons: Set<string>;
  /** When the first of them happened. */
  sinceMs: number;
  /** The last reason, once they have lasted for `lastingMs`. */
  lastingReason: string | undefined;
}

interface OpenRegistry {
  readonly registry: Registry;
  readonly rules: RegistryRules;
  readonly context: DiscoveryContext;
  readonly changed: (nodes: readonly DiscoveredNode[]) => void;
  /** For jitter, with a different seed on every node. */
  readonly random: Random;
  readonly knownNodes: KnownNodes;
  /** Aborted when the discovery closes, which ends every wait. */
  readonly closeController: AbortController;
  loops: readonly Promise<void>[];
  readonly failures: Readonly<Record<Operation, Failures>>;
  /** Whether the registry has ever answered: the first answer is always reported. */
  hasAnswer: boolean;
  /** Whether there may be an entry to remove at the end. */
  mayBeAnnounced: boolean;
  /** When the entry was last written; undefined when it is missing or belongs to another node. */
  announcedAtMs: number | undefined;
  /** Ends the pause before the next renewal. */
  wakeAnnouncer: () => void;
  /** The last reported state of each warning, so that it is reported once. */
  readonly reportedWarnings: Map<string, string>;
}

function openRegistry(
  registry: Registry,
  parts: Pick<OpenRegistry, 'rules' | 'context' | 'changed'>,
): OpenRegistry {
  const { nodeId, endpoint } = parts.context.self;
  return {
    registry,
    ...parts,
    random: seededRandom(seedOf(`${nodeId} ${endpoint}`)),
    knownNodes: new Map(),
    closeController: new AbortController(),
    loops: [],
    failures: { announce: noFailures(), list: noFailures(), watch: noFailures() },
    hasAnswer: false,
    mayBeAnnounced: false,
    announcedAtMs: undefined,
    wakeAnnouncer: () => {},
    reportedWarnings: new Map(),
  };
}

function noFailures(): Failures {
  return { count: 0, reasons: new Set(), sinceMs: 0, lastingReason: undefined };
}

/**
 * Derives the seed from the node's name, so that nodes that start together do not send their
 * requests in step.
 */
function seedOf(text: string): number {
  let seed = 0;
  for (const character of text) seed = (Math.imul(seed, 31) + (character.codePointAt(0) ?? 0)) | 0;
  return seed;
}

async function closeRegistry(open: OpenRegistry): Promise<void> {
  const { registry, rules } = open;
  open.closeController.abort();
  await Promise.all(open.loops);
  const { announcer } = registry;
  if (announcer !== undefined && open.mayBeAnnounced) {
    try {
      await callWithTimeout(open, { timeoutMs: rules.timeoutMs }, (signal) =>
        announcer.withdraw(signal),
      );
    } catch (error) {
      // The entry will expire.
      observe(open, 'warn', 'registry-withdraw-failed', { error });
    }
  }
  registry.close();
}

async function keepAnnounced(open: OpenRegistry): Promise<void> {
  const { announcer } = open.registry;
  if (announcer === undefined) return;
  while (!open.closeController.signal.aborted) {
    let pauseMs = renewalMs(open);
    try {
      open.mayBeAnnounced = true;
      noteHolder(open, await request(open, (signal) => announcer.announce(signal)));
      noteSuccess(open, 'announce');
    } catch (error) {
      pauseMs = noteFailure(open, 'announce', error);
    }
    await wakeableSleep(open.context.clock, pauseMs, {
      signal: open.closeController.signal,
      onWakeable: (wake) => {
        open.wakeAnnouncer = wake;
      },
    });
  }
}

async function keepReading(open: OpenRegistry): Promise<void> {
  while (!open.closeController.signal.aborted) {
    let pauseMs = open.registry.pauseMs;
    let operation: Operation = 'list';
    try {
      const askedAtMs = open.context.clock.monotonicMs();
      const answer = await request(open, (signal) => open.registry.list(signal));
      if (open.closeController.signal.aborted) return;
      const waitMs = noteAnswer(open, answer, askedAtMs);
      noteSuccess(open, operation);
      operation = 'watch';
      if (await tryAwaitChange(open, waitMs)) noteSuccess(open, operation);
      else pauseMs = Math.min(pauseMs, waitMs);
    } catch (error) {
      pauseMs = noteFailure(open, operation, error);
    }
    await sleep(open.context.clock, pauseMs, open.closeController.signal);
  }
}

/** Waits up to `waitMs` for a change. @returns false when the registry cannot report changes */
async function tryAwaitChange(open: OpenRegistry, waitMs: number): Promise<boolean> {
  const { registry } = open;
  if (registry.awaitChange === undefined) return false;
  const timeoutError = new Error(`nothing changed within ${waitMs} ms`);
  try {
    await callWithTimeout(
      open,
      { timeoutMs: waitMs, timeoutError, closeSignal: open.closeController.signal },
      async (signal) => registry.awaitChange?.(signal),
    );
  } catch (error) {
    if (error !== timeoutError) throw error;
  }
  return true;
}

/** Updates the known nodes from an answer. @returns the most milliseconds until the next read */
function noteAnswer(
  open: OpenRegistry,
  answer: readonly DiscoveredNode[],
  askedAtMs: number,
): number {
  if (answer.length > entriesMax) {
    throw new Error(
      `${open.registry.name} has more than ${entriesMax} entries for this cluster, so all are ignored: remove those that do not belong there`,
    );
  }
  const { context, rules, knownNodes } = open;
  const nowMs = context.clock.monotonicMs();
  const outcome = takeAnswer(knownNodes, answer, {
    self: context.self,
    nowMs,
    holdMs: rules.ttlMs,
  });
  if (outcome.isChanged || !open.hasAnswer) {
    open.hasAnswer = true;
    open.changed([...knownNodes.values()].map(({ node }) => node));
  }
  reportInvalidEntries(open, outcome);
  const whyIncomplete = open.registry.whyIncomplete?.() ?? '';
  reportState(open, 'registry-entries-hidden', whyIncomplete, () => ({ reason: whyIncomplete }));
  if (outcome.hasSelf) open.reportedWarnings.delete('registry-entry-lost');
  const isMissing = !outcome.hasSelf && whyIncomplete === '';
  const dueMs = Math.min(
    nowMs + Math.min(changeWaitMs, 2 * rules.ttlMs),
    outcome.dueMs ?? Number.POSITIVE_INFINITY,
    isMissing ? handleMissingOwnEntry(open, askedAtMs) : Number.POSITIVE_INFINITY,
  );
  return Math.max(0, dueMs - nowMs);
}

function reportInvalidEntries(
  open: OpenRegistry,
  { ignoreReasons, duplicates }: AnswerOutcome,
): void {
  const count = ignoreReasons.length;
  const [reason] = ignoreReasons.toSorted();
  const refusal = count === 0 ? '' : `${count} ${reason}`;
  reportState(open, 'registry-entries-refused', refusal, () => ({ count, reason }));
  const [[nodeId, [endpoint, claimedBy]] = ['', []]] = [...duplicates].sort(([x], [y]) =>
    x < y ? -1 : 1,
  );
  const claim =
    duplicates.size === 0 ? '' : `${duplicates.size} ${nodeId} ${endpoint} ${claimedBy}`;
  reportState(open, 'node-id-claimed-twice', claim, () => ({
    count: duplicates.size,
    nodeId,
    endpoint,
    claimedBy,
  }));
}

/**
 * An answer lacks this node's entry. If the entry was written just before the request, the answer
 * may simply be older. Otherwise it was removed, or the registry lost its data, so it is written
 * again.
 *
 * @returns when to read again in the first case; otherwise infinity
 */
function handleMissingOwnEntry(open: OpenRegistry, askedAtMs: number): number {
  if (open.announcedAtMs === undefined) return Number.POSITIVE_INFINITY;
  const againMs = open.announcedAtMs + announceAgainMs;
  if (askedAtMs < againMs) return againMs;
  open.announcedAtMs = undefined;
  const { lostEntryAdvice: advice } = open.registry;
  reportState(open, 'registry-entry-lost', 'lost', () => (advice === undefined ? {} : { advice }));
  open.wakeAnnouncer();
  return Number.POSITIVE_INFINITY;
}

/** `holder` is the endpoint registered under this node's id. Warns if it is another one. */
function noteHolder(open: OpenRegistry, holder: Endpoint): void {
  const { self, clock } = open.context;
  const isOwn = holder === self.endpoint;
  if (isOwn) open.announcedAtMs = clock.monotonicMs();
  reportState(open, 'registry-id-taken', isOwn ? '' : holder, () => ({
    nodeId: self.nodeId,
    endpoint: self.endpoint,
    holder,
  }));
}

function noteSuccess(open: OpenRegistry, operation: Operation): void {
  const failures = open.failures[operation];
  const attempts = failures.count;
  failures.count = 0;
  failures.reasons.clear();
  if (failures.lastingReason !== undefined) noteLasting(open, failures, undefined);
  if (attempts > 0) observe(open, 'info', 'registry-recovered', { operation, attempts });
}

/** Reports each reason once until a call succeeds. @returns how long to pause */
function noteFailure(open: OpenRegistry, operation: Operation, error: unknown): number {
  if (open.closeController.signal.aborted) return 0;
  const failures = open.failures[operation];
  failures.count += 1;
  const reason = String(error);
  const nowMs = open.context.clock.monotonicMs();
  if (failures.count === 1) failures.sinceMs = nowMs;
  if (nowMs - failures.sinceMs >= lastingMs) noteLasting(open, failures, reason);
  if (failures.reasons.size < failureReasonsMax && !failures.reasons.has(reason)) {
    failures.reasons.add(reason);
    observe(open, 'warn', 'registry-failing', { operation, error });
  }
  return backoffMs(open.random, failures.count, { msMin: backoffMsMin, msMax: renewalMs(open) });
}

/** A watch that fails does no harm, because the entries are read again after each failure. */
function noteLasting(open: OpenRegistry, failures: Failures, reason: string | undefined): void {
  failures.lastingReason = reason;
  const lasting = open.failures.list.lastingReason ?? open.failures.announce.lastingReason;
  open.context._noteFailure?.(lasting && `${open.registry.name}: ${lasting}`);
}

function renewalMs({ rules }: OpenRegistry): number {
  return rules.ttlMs / renewalsPerTtl;
}

/** Makes a request that fails after `timeoutMs`. */
function request<Result>(
  open: OpenRegistry,
  call: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const { timeoutMs } = open.rules;
  return callWithTimeout(open, { timeoutMs, closeSignal: open.closeController.signal }, call);
}

/**
 * Makes a call that ends in time, whatever the registry does. A call that timed out may still take
 * effect.
 */
async function callWithTimeout<Result>(
  { context, registry }: OpenRegistry,
  limits: {
    readonly timeoutMs: number;
    /** Thrown after the timeout. */
    readonly timeoutError?: Error;
    readonly closeSignal?: AbortSignal;
  },
  call: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const { timeoutMs, closeSignal } = limits;
  const { timeoutError = new Error(`${registry.name} did not answer within ${timeoutMs} ms`) } =
    limits;
  const controller = new AbortController();
  const { promise: interrupted, reject } = Promise.withResolvers<never>();
  const stop = (reason: Error): void => {
    controller.abort(reason);
    reject(reason);
  };
  const end = (): void => stop(new Error('the discovery was closed'));
  const timer = context.clock.setTimer(timeoutMs, () => stop(timeoutError));
  closeSignal?.addEventListener('abort', end);
  if (closeSignal?.aborted === true) end();
  try {
    return await Promise.race([call(controller.signal), interrupted]);
  } finally {
    timer.cancel();
    closeSignal?.removeEventListener('abort', end);
  }
}

/** Reports a state when it changes; an empty `state` means that all is well and is not reported. */
function reportState(
  open: OpenRegistry,
  name: string,
  state: string,
  fields: () => Readonly<Record<string, unknown>>,
): void {
  if ((open.reportedWarnings.get(name) ?? '') === state) return;
  open.reportedWarnings.set(name, state);
  if (state !== '') observe(open, 'warn', name, fields());
}

function observe(
  { context, registry }: OpenRegistry,
  level: 'info' | 'warn',
  name: string,
  fields: Readonly<Record<string, unknown>>,
): void {
  context.observer({ level, name, fields: { registry: registry.name, ...fields } });
}
