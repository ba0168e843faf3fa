// Fills a queue with failed jobs.

import type { Queue } from '../../src/recipes/index.ts';

/** The queue must have no ready jobs. */
export async function failJobs(
  queue: Queue<unknown>,
  values: readonly unknown[],
  error = 'it has failed',
): Promise<void> {
  for (let from = 0; from < values.length; from += 200)
    await Promise.all(
      values.slice(from, from + 200).map(async (value) => {
        await queue.push(value, { attempts: 1 });
        await (await queue.take()).fail(error);
      }),
    );
}

export function numbers(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at);
}
