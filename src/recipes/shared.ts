// The recipes that a node and a client have alike.

import type { Context } from './calls/context.ts';
import type { LeaseOptions } from './leases/request.ts';
import { type Election, electionOf } from './locks/election.ts';
import { type Lock, lockOf } from './locks/lock.ts';
import { queueOf } from './queues/queue.ts';
import type { Queue } from './queues/types.ts';
import { type ScheduleMethods, scheduleMethods } from './schedules/schedule.ts';
import { type Sequence, sequenceOf } from './sequence.ts';

/**
 * The recipes that both a node and a client have. A name has 1 to 256 characters, and means the
 * same thing to every node and client. Nothing needs to be created first.
 */
export interface SharedRecipes extends ScheduleMethods {
  /**
   * A lock with one holder in the whole cluster. It is passed on if its holder dies.
   *
   * @example
   * await recipes.lock('report').run(async ({ token, signal }) => {
   *   await fetch(`https://reports.example/today?token=${token}`, { method: 'PUT', signal });
   * });
   */
  lock(name: string, options?: LeaseOptions): Lock;
  /**
   * A lock whose holder publishes a value, such as its address.
   *
   * @example
   * const lease = await recipes.election('primary').campaign('10.0.0.7:8080');
   * lease.signal.addEventListener('abort', () => console.log('no longer the primary'));
   */
  election(name: string, options?: LeaseOptions): Election;
  /**
   * Gives the numbers 1, 2, 3, … once each.
   *
   * @example
   * const invoice = await recipes.sequence('invoices').next();
   */
  sequence(name: string): Sequence;
  /**
   * A queue whose jobs run at least once, even if their workers die.
   *
   * @example
   * const mails = recipes.queue<{ to: string }>('mails');
   * mails.work((job) => console.log(`sending to ${job.value.to}`), { concurrency: 16 });
   * await mails.push({ to: 'ada@example.org' });
   */
  queue<Value = unknown>(name: string, options?: LeaseOptions): Queue<Value>;
}

export function sharedRecipes(context: Context): SharedRecipes {
  return {
    ...scheduleMethods(context),
    lock: (name, options) => lockOf(context, name, options),
    election: (name, options) => electionOf(context, name, options),
    sequence: (name) => sequenceOf(context, name),
    queue: (name, options) => queueOf(context, name, options),
  };
}
