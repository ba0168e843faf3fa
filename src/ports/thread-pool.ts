// Rations Node.js's thread pool, whose four threads the log needs for its writes. A call to a
// volume that hangs, as a hard NFS mount does, cannot be cancelled, and keeps its thread until the
// volume is back. So each kind of file that a node can do without gets one thread, shared by all
// nodes that have loaded this module. A task must make its file calls one after the other.

import process from 'node:process';
import { type ConcurrencyLimit, concurrencyLimit } from '../base/concurrency-limit.ts';
import type { Clock } from './clock.ts';

/** For the directories of backups. */
export const inBackupThread: ConcurrencyLimit = concurrencyLimit(1);

/**
 * For certificates, keys and secrets, which a running node reads again and again. They have their
 * own thread, so that they can be renewed while the volume of the backup hangs.
 */
export const inCredentialsThread: ConcurrencyLimit = concurrencyLimit(1);

/** At the end of a process, a call that has not returned within this time counts as hung. */
const exitWaitMsMax = 2_000;

/**
 * Ends the process of a node that has closed. `process.exit` waits for all threads of the pool, so
 * if one hangs, the process ends by a signal instead: after a clean stop by SIGTERM, which service
 * managers count as clean too.
 */
export async function exitProcess(clock: Clock, code: number): Promise<never> {
  const alive = clock.keepAlive?.();
  const timer = clock.setTimer(exitWaitMsMax, () => {
    process.removeAllListeners('SIGTERM');
    process.kill(process.pid, code === 0 ? 'SIGTERM' : 'SIGKILL');
  });
  await Promise.all([inBackupThread, inCredentialsThread].map((limit) => limit(async () => {})));
  timer.cancel();
  alive?.cancel();
  process.exit(code);
}
