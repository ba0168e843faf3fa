// Live queries, which yield a new answer whenever it changes. Each iteration over the answers is a
// `Reader`, and the readers of the same query and input share one `SharedQuery`, so it runs once
// for all of them.
//
// A watch (`watches.ts`) reports when a command may have changed the answer, which raises
// `changeCount`. The query runs again if its last read began at a lower count and a reader is
// waiting, so a slow reader skips answers. The reads are linearizable and follow one another, so no
// answer is older than the one before.
//
// To be shared by all, a query first runs without the caller's identity. If it reads
// `context.caller`, that run fails, and the reader changes to a "personal" variant, which is shared
// only among readers with the same caller.

import { isDeepStrictEqual } from 'node:util';
import { aCallerId, isCallerId } from '../../base/caller-id.ts';
import { type ConcurrencyLimit, concurrencyLimit } from '../../base/concurrency-limit.ts';
import { isBlockedSwitch, KommanderError } from '../../base/errors.ts';
import { settingsOf } from '../../base/option-table.ts';
import { partOf } from '../../base/parts.ts';
import { pacedTurns } from '../../base/sleep.ts';
import { isThenable } from '../../base/thenables.ts';
import type { LiveOptions, Wait, WaitOptions, WorkOptions } from '../../node/shared/index.ts';
import { checkedOptions, waited } from '../../node/shared/index.ts';
import type { Parsed } from '../../services/commands/schema.ts';
import { NotDataError } from '../../services/data/rows.ts';
import { decodeValue, encodeValue } from '../../services/service/formats.ts';
import { needsCaller } from '../../services/service/query-errors.ts';
import { CallTime } from '../calls/call-time.ts';
import { askQuery } from '../calls/queries.ts';
import {
  type Method,
  orInvalidInput,
  parsedInput,
  type ServiceAccess,
  validKey,
} from '../calls/service-access.ts';
import { Journals } from './journals.ts';
import { defaultTimeoutMs, limitsTable } from './subscribe-options.ts';
import { type Watching, watchFor } from './watches.ts';

export const liveLimits = {
  /** Live queries of one service on one node. */
  readersMax: 100_000,
  /**
   * The reads of one query that may be under way. Each query has its own limit, so a slow query
   * holds up no other.
   */
  readsMax: 256,
  /** The reads that begin in one turn of the event loop, for example after a failover. */
  readsPerTurnMax: 64,
} as const;

/** A query with its checked input. */
interface CheckedQuery {
  /** Equal for the queries that may share an answer. */
  readonly id: string;
  readonly name: string;
  /** Undefined if the query has no key. */
  readonly key: string | undefined;
  readonly read: (options: WorkOptions) => Promise<unknown>;
}

/** The query without the caller's identity, and with it. */
interface QueryVariants {
  readonly shared: CheckedQuery;
  readonly perCaller: () => CheckedQuery;
}

type CallerOptions = WaitOptions & Pick<LiveOptions, 'caller'>;

const optionTable = {
  ...limitsTable,
  caller: { ...aCallerId, accepts: (id: unknown) => id === '' || isCallerId(id) },
};

interface LiveQueryInput {
  readonly rawInput: unknown;
  /** The input, if the schema has been run already. */
  readonly parsedInput?: Parsed;
  /** Throws for an answer that must not be encoded. Every caller passes the same check, or none. */
  readonly checkAnswer?: (answer: unknown) => void;
}

/** `text` is the result of `encodeValue`. Only `combine` can make an answer that has no text. */
export type SharedAnswer =
  { readonly text: string } | { readonly text?: undefined; readonly value: unknown };

interface Reader {
  /** The answer that the reader got last. */
  last: SharedAnswer | undefined;
  /** The `changeCount` at the time when the reader asked for its next answer. */
  neededCount: number;
  wait: Wait<SharedAnswer | undefined> | undefined;
  hasLeft: boolean;
}

/** A query with all its readers. */
interface SharedQuery extends CheckedQuery {
  readonly timeoutMs: number;
  readerCount: number;
  readonly waitingReaders: Set<Reader>;
  /** Grows when the answer may have changed, and for a new reader, who must get a fresh answer. */
  changeCount: number;
  /** The `changeCount` when the read of `answer` began. Invariant: at most `changeCount`. */
  readCount: number;
  answer: SharedAnswer | undefined;
  /** How long its last read took. */
  lastReadMs: number;
  /** Defined while the query runs. Aborted when the last reader leaves, to end a slow read. */
  readController: AbortController | undefined;
  watching: Watching | undefined;
}

const newLiveQueries = (access: ServiceAccess): LiveQueries => new LiveQueries(access);

/** As `LiveMethod.live`. */
export function liveOf(
  method: Method,
): (given: unknown, options?: LiveOptions) => AsyncGenerator<unknown, void> {
  const queries = partOf(method.access, newLiveQueries);
  return (rawInput, options) =>
    queries.open(
      (callerOptions) => variantsOf(method, { rawInput }, callerOptions),
      options,
      valueIn,
    );
}

/** As `liveOf`, but all readers get an answer as the same object, without a copy. */
export function sharedAnswersOf(
  method: Method,
  queryInput: LiveQueryInput,
  options: LiveOptions,
): AsyncGenerator<SharedAnswer, void> {
  const ask = (callerOptions: CallerOptions): Promise<QueryVariants> =>
    variantsOf(method, queryInput, callerOptions);
  return partOf(method.access, newLiveQueries).open(ask, options, (answer) => answer);
}

/** A copy that its reader may change. */
export function valueIn(answer: SharedAnswer): unknown {
  return answer.text === undefined ? answer.value : decodeValue(answer.text);
}

/** The input is parsed once, because a schema may give another default each time. */
async function variantsOf(
  method: Method,
  { rawInput, parsedInput: checked, checkAnswer }: LiveQueryInput,
  { caller = method.caller, ...limits }: CallerOptions,
): Promise<QueryVariants> {
  const { access, name, operation } = method;
  const parsing = checked ?? parsedInput(operation, rawInput);
  const { value } = isThenable(parsing)
    ? await new CallTime(access.owner.timing, limits).waitForSchema(parsing)
    : parsing;
  const key = validKey(operation, value);
  const text = orInvalidInput(encodeValue, value);
  // A copy, because the caller may change its input afterwards.
  const input = { value: decodeValue(text) };
  const variantOf = (who: string, asker: Method): CheckedQuery => ({
    id: `${checkAnswer ? 'checked' : 'any'} ${who} ${name} ${text}`,
    name,
    key: operation.options?.key && key,
    async read(options) {
      const answer = await askQuery(asker, rawInput, options, input);
      checkAnswer?.(answer);
      return answer;
    },
  });
  return {
    shared: variantOf('all', { ...method, hidesCaller: true }),
    perCaller() {
      access.personalQueries.add(name);
      return caller === undefined || caller === ''
        ? variantOf('nobody', method)
        : variantOf(JSON.stringify(caller), { ...method, caller });
    },
  };
}

/** The live queries of one service on one node. */
class LiveQueries {
  readonly #access: ServiceAccess;
  readonly #sharedQueries = new Map<string, SharedQuery>();
  /** By the name of a query: the limit on its reads, whatever their inputs. */
  readonly #readLimits = new Map<string, ConcurrencyLimit>();
  readonly #nextTurn: () => Promise<void>;
  #readerCount = 0;

  constructor(access: ServiceAccess) {
    this.#access = access;
    this.#nextTurn = pacedTurns(access.owner.timing.clock, liveLimits.readsPerTurnMax);
  }

  open<Result>(
    variantsOf: (callerOptions: CallerOptions) => Promise<QueryVariants>,
    options: LiveOptions | undefined,
    toResult: (answer: SharedAnswer) => Result,
  ): AsyncGenerator<Result, void> {
    const reader: Reader = { last: undefined, neededCount: 0, wait: undefined, hasLeft: false };
    const answers = this.#answers(reader, { variantsOf, toResult }, options);
    const finish = answers.return.bind(answers);
    // By itself, the generator would end only after the next change, which may never come.
    answers.return = (value) => {
      reader.hasLeft = true;
      reader.wait?.succeed(undefined);
      return finish(value);
    };
    return answers;
  }

  async *#answers<Result>(
    reader: Reader,
    {
      variantsOf,
      toResult,
    }: {
      readonly variantsOf: (callerOptions: CallerOptions) => Promise<QueryVariants>;
      readonly toResult: (answer: SharedAnswer) => Result;
    },
    given: LiveOptions | undefined,
  ): AsyncGenerator<Result, void> {
    const scope = { owner: 'a live query' };
    const options = settingsOf<LiveOptions>(optionTable as never, checkedOptions(given), scope);
    const { timeoutMs = defaultTimeoutMs, caller } = options;
    const signal = options.signal ?? undefined;
    const variants = await variantsOf({ timeoutMs, caller, ...(signal && { signal }) });
    let shared = this.#join(variants.shared, timeoutMs);
    const next = (): Promise<SharedAnswer | undefined> =>
      waited({ deadlineMs: Infinity, signal }, (wait) => {
        reader.wait = wait;
        reader.neededCount = shared.changeCount;
        shared.waitingReaders.add(reader);
        offerAnswer(shared, reader);
        this.#refresh(shared);
      });
    const nextPersonal = (error: unknown): ReturnType<typeof next> | undefined => {
      if (!needsCaller(error)) throw error;
      // The reader leaves first, so that joining again cannot exceed `readersMax`.
      this.#leave(shared, reader);
      shared = this.#join(variants.perCaller(), timeoutMs);
      return reader.hasLeft ? undefined : next();
    };
    try {
      while (!reader.hasLeft) {
        const answer = await next().catch(nextPersonal);
        if (answer === undefined) return;
        reader.last = answer;
        yield toResult(answer);
      }
    } finally {
      this.#leave(shared, reader);
    }
  }

  /** @throws QUEUE_FULL */
  #join(query: CheckedQuery, timeoutMs: number): SharedQuery {
    const { readersMax } = liveLimits;
    if (this.#readerCount >= readersMax) {
      throw new KommanderError(
        `the service has ${readersMax} live queries on this node, the maximum; end some, or use another node`,
        { code: 'QUEUE_FULL' },
      );
    }
    const id = `${timeoutMs} ${query.id}`;
    const shared = this.#sharedQueries.get(id) ?? {
      ...query,
      id,
      timeoutMs,
      readerCount: 0,
      waitingReaders: new Set<Reader>(),
      changeCount: 0,
      readCount: 0,
      lastReadMs: 0,
      answer: undefined,
      readController: undefined,
      watching: undefined,
    };
    this.#sharedQueries.set(id, shared);
    this.#readerCount += 1;
    shared.readerCount += 1;
    shared.changeCount += 1;
    return shared;
  }

  #leave(shared: SharedQuery, reader: Reader): void {
    shared.waitingReaders.delete(reader);
    this.#readerCount -= 1;
    shared.readerCount -= 1;
    if (shared.readerCount > 0) return;
    this.#sharedQueries.delete(shared.id);
    shared.watching?.cancel();
    shared.readController?.abort();
  }

  #refresh(shared: SharedQuery): void {
    if (shared.readController === undefined && needsRead(shared))
      void this.#readWhileWanted(shared);
  }

  /** Never rejects. */
  async #readWhileWanted(shared: SharedQuery): Promise<void> {
    const journals = new Journals(this.#access, { timeoutMs: shared.timeoutMs });
    shared.readController = new AbortController();
    while (needsRead(shared)) {
      // The command that has woken the query is still running, and others may follow in its batch.
      // So the read waits for the next turn of the event loop.
      await this.#nextTurn();
      try {
        // `withRetries` repeats the read after retryable errors. One such error will not pass soon:
        // the service's switch to its next version is blocked. So that error is returned, not
        // thrown.
        const refusal = await journals.withRetries((limits) =>
          this.#read(shared, journals, limits).catch((error: unknown) => {
            if (isBlockedSwitch(error)) return error as Error;
            throw error;
          }),
        );
        if (refusal) throw refusal;
        for (const reader of shared.waitingReaders) offerAnswer(shared, reader);
      } catch (error) {
        for (const { wait } of shared.waitingReaders) wait?.fail(error as Error);
        shared.waitingReaders.clear();
      }
    }
    shared.readController = undefined;
  }

  async #read(shared: SharedQuery, journals: Journals, limits: WaitOptions): Promise<void> {
    await this.#access.keys.whenPartitionsExist(limits);
    if (shared.waitingReaders.size === 0) return;
    const onChange = (): void => {
      shared.watching = undefined;
      shared.changeCount += 1;
      this.#refresh(shared);
    };
    shared.watching ??= watchFor(this.#access, { key: shared.key, isExact: false, onChange });
    await shared.watching.whenStarted(limits);
    const limited = this.#readLimits.get(shared.name) ?? concurrencyLimit(liveLimits.readsMax);
    this.#readLimits.set(shared.name, limited);
    await limited(async () => {
      // A watch fires only once. If it has done so while this read waited, nothing would report a
      // change during the read. The answer then counts as outdated, so that another read follows.
      const hasWatchFired = shared.watching === undefined;
      const readCount = hasWatchFired ? shared.changeCount - 1 : shared.changeCount;
      const { clock } = this.#access.owner.timing;
      const { readController } = shared;
      const options = {
        ...limits,
        _work: journals.queryWork(shared.lastReadMs),
        ...(readController && { signal: readController.signal }),
      };
      const beganMs = clock.monotonicMs();
      shared.answer = answerOf(await shared.read(options));
      shared.lastReadMs = clock.monotonicMs() - beganMs;
      shared.readCount = readCount;
    });
  }
}

function needsRead({ waitingReaders, readCount, changeCount }: SharedQuery): boolean {
  return waitingReaders.size > 0 && readCount < changeCount;
}

/** Gives the answer to a waiting reader, if it is fresh enough and differs from its last one. */
function offerAnswer({ answer, readCount, waitingReaders }: SharedQuery, reader: Reader): void {
  if (answer === undefined || readCount < reader.neededCount || isSame(answer, reader.last)) return;
  waitingReaders.delete(reader);
  reader.wait?.succeed(answer);
}

function answerOf(value: unknown): SharedAnswer {
  try {
    return { text: encodeValue(value) };
  } catch (error) {
    if (error instanceof NotDataError) return { value };
    throw error;
  }
}

function isSame(answer: SharedAnswer, other: SharedAnswer | undefined): boolean {
  return answer.text === undefined ? isDeepStrictEqual(answer, other) : answer.text === other?.text;
}
