// The fast path of a service's calls, for a node in the caller's thread. A command joins the
// pending batch of writes for its partition. A query runs on this node's replica, without encoding
// its answer; if that replica cannot answer, the query falls back to the ordinary way (`send`),
// which encodes and routes it. To keep calls cheap, results are passed on by callbacks, so that
// each call needs only one promise.

import { isKommanderError } from '../../base/errors.ts';
import type { Api, Destination, ResultHandler } from '../../node/api/index.ts';
import { earlyRefusal, gatherWrite } from '../../node/api/index.ts';
import { retryWhenMisrouted } from '../../node/peers/index.ts';
import type { DirectQuery, QueryCaller, Read } from '../../node/replica/index.ts';
import {
  checkedRead,
  checkRoom,
  libraryWrite,
  partitionOf,
  submitQuery,
  takesDirectQueries,
} from '../../node/replica/index.ts';
import type { HandleOptions, ReadOptions } from '../../node/shared/index.ts';
import { nowMs, restMs, writeProbe } from '../../node/shared/index.ts';
import { callType } from '../../services/service/formats.ts';

export interface Direct {
  /** The error for a command that an overloaded partition is sure to refuse. */
  refusalOf(to: Destination, options: HandleOptions): Error | undefined;
  /**
   * Writes the entry of a command exactly once, after `refusalOf`. `data` must never change.
   * @param options of a write with `retry`; undefined for the defaults
   * @param ending converts the commit into the caller's result
   * @throws as `replicate`
   */
  write(
    to: Destination,
    data: Uint8Array,
    options: HandleOptions | undefined,
    ending: ResultHandler | undefined,
  ): Promise<unknown>;
  /** @throws INVALID_ARGUMENT, NODE_CLOSED */
  read(to: Destination, query: DirectRead): void;
}

/** Receives the outcome of a query. One of its methods is called, once. */
export interface Reply {
  resolve(answer: unknown): void;
  reject(error: unknown): void;
  /** Settles as the promise does. */
  follow(reading: Promise<unknown>): void;
}

interface DirectRead extends DirectQuery {
  readonly options: ReadOptions;
  readonly reply: Reply;
  /** Sends the query the ordinary way, if this node's replica cannot answer it. */
  readonly send: (rest: ReadOptions) => Promise<unknown>;
}

export function directOf(api: Api): Direct {
  const { replicas } = api;
  return {
    refusalOf({ partitionId }, options) {
      const refusal = options._isUrgent ? undefined : earlyRefusal(api, partitionId, options);
      if (refusal !== undefined) writeProbe(api).fail(refusal);
      return refusal;
    },
    write(to, data, options, ending) {
      // The probe counts the write for the metrics, and may time and trace it.
      const probe = writeProbe(api);
      try {
        const write = libraryWrite(replicas, callType, data, options);
        checkRoom(replicas, partitionOf(replicas, to.partitionId), write);
        write.trace = probe.trace;
        return gatherWrite(api, write, to, probe, ending);
      } catch (error) {
        probe.fail(error);
        throw error;
      }
    },
    read({ partitionId }, query) {
      const { options, reply, send } = query;
      const partition = partitionOf(replicas, partitionId);
      if (options.forward === false || !takesDirectQueries(replicas, partition))
        return reply.follow(send(options));
      const read = checkedRead(replicas, options);
      submitQuery(replicas, partition, read, new DirectCaller(api, query, read));
    },
  };
}

/** Gets the outcome of a query from the local replica, and falls back to `send` if need be. */
class DirectCaller implements QueryCaller {
  declare readonly query: DirectRead;
  declare private readonly api: Api;
  declare private readonly read: Read;

  constructor(api: Api, query: DirectRead, read: Read) {
    this.query = query;
    this.api = api;
    this.read = read;
  }

  resolve(answer: unknown): void {
    this.query.reply.resolve(answer);
  }

  fail(error?: Error): void {
    const { api, read } = this;
    const { options, reply, send } = this.query;
    const isMisrouted = isKommanderError(error) && retryWhenMisrouted.mayRetry(error, false);
    const isInTime = nowMs(api) < read.deadlineMs;
    // The query is sent the ordinary way if the replica has declined it (no error), or if another
    // node or partition may answer it (`isMisrouted`). It gets the rest of its timeout. But if the
    // timeout covers only the wait for the cluster, and the query's own work is unlimited, that
    // work may have used up the time. The query then gets its full timeout again.
    if (!isInTime && read.work?.timeoutMs === Infinity && (error === undefined || isMisrouted))
      reply.follow(send(options));
    else if (error === undefined || (isMisrouted && isInTime))
      reply.follow(send({ ...options, timeoutMs: restMs(api, read) }));
    else reply.reject(error);
  }
}
