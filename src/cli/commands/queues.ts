// `kommander queue`: adds jobs, runs a program for one, and looks after those that have failed.

import type { Command } from 'commander';
import { changedNumberIn } from '../../base/json-numbers.ts';
import { usageError } from '../../base/usage-error.ts';
import type { Queue } from '../../client/with-recipes.ts';
import { jsonOf } from '../../net/index.ts';
import { keyValueLimits } from '../../server/keys/store/command.ts';
import { countIn, timeIn } from '../arguments.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { endWithReader, jsonLine, print, show } from '../terminal/output.ts';
import { checkExact, standardInput } from './key-arguments.ts';
import { addLeaseOptions, exitText, runHolding } from './leases.ts';

interface PushFlags {
  readonly delay?: string;
  readonly uniqueId?: string;
  readonly attempts?: string;
  readonly backoff?: string;
}

export function addQueueCommands(program: Command): void {
  const queue = addClusterCommand(program, {
    name: 'queue',
    summary: 'add jobs, work on them, and look after failed ones',
    examples: { 'Count the jobs': 'kommander queue size mail' },
  });

  addCommand(queue, {
    name: 'push',
    summary: 'add a job, and print its id',
    description: 'Add a job, and print its id; without JSON the job is read from standard input.',
    examples: { 'Send a mail in an hour': `kommander queue push mail '{"to":"ada"}' --delay 1h` },
  })
    .argument('<NAME>')
    .argument('[JSON]')
    .option('--delay <TIME>', 'the job is ready only after this time')
    .option('--unique-id <ID>', 'add nothing while the queue has a job with this id')
    .option('--attempts <N>', 'how often the job is tried (default: 10)')
    .option('--backoff <TIME>', 'the wait after the first failure, which doubles (default: 1s)')
    .action(push);

  const take = addCommand(queue, {
    name: 'take',
    summary: 'run a command for one job',
    description: `Wait for a job, and run COMMAND with its JSON on standard input, and with KOMMANDER_JOB_ID, KOMMANDER_JOB_ATTEMPT and KOMMANDER_FENCING_TOKEN. The job is done if COMMAND succeeds; otherwise the attempt has failed. ${exitText}`,
    examples: { 'Send the next mail': 'kommander queue take mail -- ./send.sh' },
  });
  addLeaseOptions(take)
    .argument('<NAME>')
    .argument('<COMMAND...>')
    .option('--no-wait', 'end at once if no job is ready')
    .action((name: string, words: string[]) =>
      runHolding(take, {
        obtain: (client, leaseMs, patience) => client.queue(name, { leaseMs }).take(patience),
        tryObtain: async (client, leaseMs) =>
          (await client.queue(name, { leaseMs }).tryTake()) ?? 'no job is ready',
        program: ({ id, attempt, value }) => ({
          words,
          variables: { KOMMANDER_JOB_ID: `${id}`, KOMMANDER_JOB_ATTEMPT: `${attempt}` },
          input: `${JSON.stringify(value)}\n`,
        }),
        finish: (job, { exitCode, failure }) =>
          exitCode === 0 ? job.done() : job.fail(failure ?? `exit code ${exitCode}`),
      }),
    );

  addCommand(queue, {
    name: 'size',
    summary: 'count the jobs that are ready, taken, delayed and failed',
    examples: { 'For a script': 'kommander queue size mail --output json' },
  })
    .argument('<NAME>')
    .action(async (name: string, _: object, command: Command) => {
      show(command, await (await queueOf(command, name)).counts(), (counts) => {
        const parts = Object.entries(counts).map(([state, count]) => `${count} ${state}`);
        return `${parts.join(', ')}\n`;
      });
    });

  addCommand(queue, {
    name: 'failed',
    summary: 'print the jobs that have failed for good, as lines of JSON',
    examples: { 'See the errors': 'kommander queue failed mail' },
  })
    .argument('<NAME>')
    .action(printFailed);

  for (const [name, method, summary] of [
    ['retry', 'retryFailed', 'give a failed job all its attempts again'],
    ['remove', 'removeFailed', 'remove a failed job'],
  ] as const) {
    addCommand(queue, { name, summary, examples: { 'Job 7': `kommander queue ${name} mail 7` } })
      .argument('<NAME>')
      .argument('<ID>')
      .action(async (given: string, id: string, _: object, command: Command) => {
        const number = countIn('ID', id, 0);
        const found = await (await queueOf(command, given))[method](number);
        show(command, { found }, () => (found ? '' : `no failed job has the id ${number}\n`));
        if (!found) process.exitCode = 1;
      });
  }
}

async function queueOf(command: Command, name: string): Promise<Queue<unknown>> {
  return (await clientOf(targetOf(command))).queue(name);
}

async function push(
  name: string,
  json: string | undefined,
  flags: PushFlags,
  command: Command,
): Promise<void> {
  const settings = {
    delayMs: flags.delay === undefined ? undefined : timeIn('--delay', flags.delay),
    uniqueId: flags.uniqueId,
    attempts: flags.attempts === undefined ? undefined : countIn('--attempts', flags.attempts, 1),
    backoffMs: flags.backoff === undefined ? undefined : timeIn('--backoff', flags.backoff),
  };
  if (json !== undefined) checkExact(json, 'JSON', 'pass it through standard input');
  const bytes =
    json === undefined ? await standardInput(keyValueLimits.valueBytesMax) : Buffer.from(json);
  const value = jsonOf(bytes);
  if (value === undefined)
    throw usageError(`the job is not JSON; put a text in quotes: '"text"'`, { option: 'JSON' });
  const change = changedNumberIn(Buffer.from(bytes).toString());
  if (change !== undefined) throw usageError(change, { option: 'JSON' });
  const id = await (await queueOf(command, name)).push(value, settings);
  show(command, { id }, () => `${id}\n`);
}

async function printFailed(name: string, _: object, command: Command): Promise<void> {
  const queue = await queueOf(command, name);
  endWithReader();
  for (let offset = 0; ; ) {
    const jobs = await queue.failed({ offset, limit: 1_000 });
    if (jobs.length === 0) return;
    print(jobs.map(jsonLine).join(''));
    offset += jobs.length;
  }
}
