// `kommander queue`: adds jobs, runs a program for a job, and shows and changes queues and jobs.

import { isUtf8 } from 'node:buffer';
import { type Command, Option } from 'commander';
import { precisionLossIn } from '../../base/json-numbers.ts';
import { usageError } from '../../base/usage-error.ts';
import { durationText, timeText } from '../../base/wording.ts';
import type { JobState, JobStatus, Queue, QueueStatus } from '../../client/with-recipes.ts';
import { jsonOf } from '../../net/index.ts';
import { jobPageLimits, jobStates } from '../../recipes/queues/control.ts';
import { isStalled, waitMsOf } from '../../recipes/watching/troubles.ts';
import { keyValueLimits } from '../../server/keys/store/command.ts';
import { systemClock } from '../../time/system-clock.ts';
import { countIn, timeIn } from '../arguments.ts';
import { addClusterCommand, addCommand, withChoices } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { exitOnClosedPipe, jsonLine, note, print, show } from '../terminal/output.ts';
import { alignedLines, cutToFit, linesText, tableText } from '../terminal/table.ts';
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
    summary: 'add and run jobs, and manage queues',
    examples: { 'See all queues': 'kommander queue list' },
  });

  addCommand(queue, {
    name: 'push',
    summary: 'add a job, and print its id',
    description:
      'Add a job, and print its id. Without the argument JSON, the job is read from standard input.',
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
        acquire: (client, leaseMs, patience) => client.queue(name, { leaseMs }).take(patience),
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
    summary: 'print the permanently failed jobs (dead letters), as lines of JSON',
    examples: { 'See the errors': 'kommander queue failed mail' },
  })
    .argument('<NAME>')
    .action(printFailed);

  addViews(queue);
  addChanges(queue);
}

function addViews(queue: Command): void {
  addCommand(queue, {
    name: 'list',
    summary: 'print the queues that have jobs, or are paused',
    examples: { 'Those of one application': 'kommander queue list shop/' },
  })
    .argument('[PREFIX]')
    .action(async (prefix: string | undefined, _: object, command: Command) => {
      const queues = await (await clientOf(targetOf(command))).listQueues({ prefix: prefix ?? '' });
      const heads = ['name', ...jobStates, 'oldest', 'state'];
      show(command, { queues }, () => tableText(heads, queues.map(queueCells)) || 'no queues\n');
    });

  addCommand(queue, {
    name: 'jobs',
    summary: 'print the first jobs of a queue',
    examples: { 'Those that come later': 'kommander queue jobs mail --state delayed' },
  })
    .argument('<NAME>')
    .addOption(withChoices(new Option('--state <STATE>', 'only the jobs in this state'), jobStates))
    .option('--limit <N>', `print N jobs of each state, up to ${jobPageLimits.limitMax}`, '20')
    .option('--offset <N>', 'skip the first N jobs of each state', '0')
    .action(printJobs);

  addCommand(queue, {
    name: 'find',
    summary: 'print one job, wherever it is',
    examples: {
      'Job 7': 'kommander queue find mail 7',
      'By the id of its push': 'kommander queue find mail --unique-id welcome-ada',
    },
  })
    .argument('<NAME>')
    .argument('[ID]')
    .option('--unique-id <ID>', 'find the job that was pushed with this id')
    .action(printJob);
}

function addChanges(queue: Command): void {
  for (const [name, method, summary, sought] of [
    ['retry', 'retryFailed', 'give a failed job all its attempts again', 'failed'],
    ['remove', 'removeFailed', 'remove a failed job', 'failed'],
    ['cancel', 'cancel', 'remove a job, unless a worker has it', 'ready, delayed or failed'],
    ['promote', 'promote', 'make a delayed job ready now', 'delayed'],
  ] as const) {
    addCommand(queue, { name, summary, examples: { 'Job 7': `kommander queue ${name} mail 7` } })
      .argument('<NAME>')
      .argument('<ID>')
      .action(async (queueName: string, id: string, _: object, command: Command) => {
        const number = countIn('ID', id, 0);
        const found = await (await queueOf(command, queueName))[method](number);
        show(command, { found }, () => (found ? '' : `no ${sought} job has the id ${number}\n`));
        if (!found) process.exitCode = 1;
      });
  }

  for (const [name, summary, unchanged] of [
    ['pause', 'hand out no further job; taken jobs and pushes go on', 'was paused already'],
    ['resume', 'hand out the jobs of a paused queue again', 'was not paused'],
  ] as const) {
    addCommand(queue, {
      name,
      summary,
      examples: { 'The queue mail': `kommander queue ${name} mail` },
    })
      .argument('<NAME>')
      .action(async (queueName: string, _: object, command: Command) => {
        const target = await queueOf(command, queueName);
        const changed = await target[name]();
        // Any name can be paused, and stays in the list of queues until it is resumed.
        if (name === 'pause' && Object.values(await target.counts()).every((count) => count === 0))
          note(command, 'warning: this queue has no jobs; if its name is misspelt, resume it');
        show(command, { changed }, () => (changed ? '' : `the queue ${unchanged}\n`));
      });
  }

  addCommand(queue, {
    name: 'drain',
    summary: 'permanently remove all jobs that are ready or delayed',
    examples: { 'Send none of the mails': 'kommander queue drain mail' },
  })
    .argument('<NAME>')
    .action(async (name: string, _: object, command: Command) => {
      const count = await (await queueOf(command, name)).drain();
      show(command, { count }, () => `removed ${count} ${count === 1 ? 'job' : 'jobs'}\n`);
    });
}

function queueCells(queue: QueueStatus): string[] {
  const nowMs = systemClock.wallMs();
  const oldest = queue.readySinceMs === undefined ? '-' : durationText(waitMsOf(queue, nowMs));
  const state = queue.isPaused ? 'paused' : isStalled(queue, nowMs) ? 'behind' : 'open';
  return [queue.name, ...jobStates.map((each) => `${queue[each]}`), oldest, state];
}

async function printJobs(
  name: string,
  flags: { readonly state?: JobState; readonly limit: string; readonly offset: string },
  command: Command,
): Promise<void> {
  const page = {
    limit: countIn('--limit', flags.limit, 1),
    offset: countIn('--offset', flags.offset, 0),
  };
  const queue = await queueOf(command, name);
  const states = flags.state === undefined ? jobStates : [flags.state];
  const jobs = (await Promise.all(states.map((state) => queue.jobs(state, page)))).flat();
  const rows = jobs.map((job) => [
    `${job.id}`,
    job.state,
    `${job.attempt}`,
    cutToFit(noteOf(job), 48),
    cutToFit(JSON.stringify(job.value), 48),
  ]);
  const heads = ['id', 'state', 'attempts', 'note', 'value'];
  show(command, { jobs }, () => tableText(heads, rows) || 'no jobs\n');
}

async function printJob(
  name: string,
  id: string | undefined,
  { uniqueId }: { readonly uniqueId?: string },
  command: Command,
): Promise<void> {
  const sought = id === undefined ? uniqueId : countIn('ID', id, 0);
  if (sought === undefined || (id !== undefined && uniqueId !== undefined))
    throw usageError('give either ID or --unique-id', { option: 'ID' });
  const job = await (await queueOf(command, name)).find(sought);
  if (job === undefined) process.exitCode = 1;
  show(command, { job: job ?? null }, () => {
    if (job === undefined) return 'the queue has no such job; one that is done is not kept\n';
    const rows = [
      ['id', `${job.id}`],
      ['unique id', job.uniqueId ?? '-'],
      ['state', job.state],
      ['attempts', `${job.attempt}`],
      ['note', noteOf(job)],
    ];
    return linesText(alignedLines([...rows, ['value', JSON.stringify(job.value)]]));
  });
}

function noteOf({ dueMs, owner, error }: JobStatus): string {
  if (dueMs !== undefined) return `due ${timeText(dueMs)}`;
  return owner === undefined ? (error ?? '-') : `by ${owner}`;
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
  if (!isUtf8(bytes)) throw usageError('the job must be encoded as UTF-8', { option: 'JSON' });
  const value = jsonOf(bytes);
  if (value === undefined)
    throw usageError(`the job is not JSON; put a string in quotes: '"text"'`, { option: 'JSON' });
  const problem = precisionLossIn(Buffer.from(bytes).toString());
  if (problem !== undefined) throw usageError(problem, { option: 'JSON' });
  const id = await (await queueOf(command, name)).push(value, settings);
  show(command, { id }, () => `${id}\n`);
}

async function printFailed(name: string, _: object, command: Command): Promise<void> {
  const queue = await queueOf(command, name);
  // The output may go to a program such as `head`, which closes the pipe early.
  exitOnClosedPipe();
  for (let offset = 0; ;) {
    const jobs = await queue.failed({ offset, limit: 1_000 });
    if (jobs.length === 0) return;
    print(jobs.map(jsonLine).join(''));
    offset += jobs.length;
  }
}
