// The direct path of a service's calls, for a node in the caller's thread. A command joins the
// writes that its partition gathers, and a query runs on this node's replica, without encoding its
// answer. Each call has one promise.

import { isKommanderError } from '../../../base/errors.ts';
import { callType } from '../../../services/service/formats.ts';
import { whenMisrouted } from '../../peers/index.ts';
import type { DirectQuery } from '../../replica/index.ts';
import {
  checkedRead,
  checkRoom,
  ownWrite,
  partitionOf,
  submitQuery,
  takesDirectQueries,
} from '../../replica/index.ts';
import type { HandleOptions, ReadOptions } from '../../shared/index.ts';
import { nowMs, restMs, writeProbe } from '../../shared/index.ts';
import { writeOnce } from '../sessions/pending-writes.ts';
import type { Api } from '../state/context.ts';
import type { Destination, ResultHandler } from '../state/sessions.ts';

export interface Direct {
  /**
   * Writes the entry of a command so that it takes effect once. `data` must never change.
   * @param options of a write with `retry`; undefined for the defaults
   * @throws as `replicate`
   */
  write(
    to: Destination,
    data: Uint8Array,
    options: HandleOptions | undefined,
    ending: ResultHandler | undefined,
  ): Promise<unknown>;
  /**
   * @param send sends the query the ordinary way, if this node's replica cannot answer it
   * @throws INVALID_ARGUMENT, NODE_CLOSED
   */
  read(
    to: Destination,
    query: DirectQuery,
    options: ReadOptions,
    send: (rest: ReadOptions) => Promise<unknown>,
  ): Promise<unknown>;
}

export function directOf(api: Api): Direct {
  const { replicas } = api;
  return {
    write(to, data, options, ending) {
      const probe = writeProbe(api);
      try {
        const write = ownWrite(replicas, callType, data, options);
        checkRoom(replicas, partitionOf(replicas, to.partitionId), write);
        write.trace = probe.trace;
        return writeOnce(api, write, to, probe, ending);
      } catch (error) {
        probe.fail(error);
        throw error;
      }
    },
    read({ partitionId }, query, options, send) {
      const partition = partitionOf(replicas, partitionId);
      if (options.forward === false || !takesDirectQueries(replicas, partition))
        return send(options);
      const read = checkedRead(replicas, options);
      return new Promise((resolve, reject) => {
        const fail = (error?: Error): void => {
          const isMisrouted = isKommanderError(error) && whenMisrouted.mayRetry(error, false);
          const isInTime = nowMs(api) < read.deadlineMs;
          // A slow query without a time limit has not used up the time for waiting.
          if (
            !isInTime &&
            read.work?.timeoutMs === Infinity &&
            (error === undefined || isMisrouted)
          )
            resolve(send(options));
          else if (error === undefined || (isMisrouted && isInTime))
            resolve(send({ ...options, timeoutMs: restMs(api, read) }));
          else reject(error);
        };
        submitQuery(replicas, partition, read, { query, resolve, fail });
      });
    },
  };
}
