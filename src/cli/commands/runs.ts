// `kommander runs`: lists and inspects the runs of workflows, and signals, cancels, retries and
// removes them.

import { inspect } from 'node:util';
import { type Command, Option } from 'commander';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import { timeText } from '../../base/wording.ts';
import type {
  RemainingEffect,
  RunDetails,
  RunStatus,
  RunSummary,
  StepSummary,
  Workflows,
} from '../../workflows/index.ts';
import { countIn } from '../arguments.ts';
import { addClusterCommand, addCommand, withChoices } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { show } from '../terminal/output.ts';
import { alignedLines, cutToFit, linesText, tableText } from '../terminal/table.ts';
import { jsonText } from './call.ts';

/** Repeated here, so that other commands do not load the workflows. */
const statuses = [
  'ready',
  'running',
  'waiting',
  'stuck',
  'completed',
  'failed',
  'cancelled',
] as const satisfies RunStatus[];

const noteLengthMax = 72;

const reasons: Readonly<Record<RemainingEffect['reason'], string>> = {
  'no-undo': 'has taken effect, and has no undo',
  'not-undone': 'has taken effect, and is not undone',
  unknown: 'may have taken effect',
};

/** What `--force` does, for the commands that have it. */
const forceHelp: Readonly<Record<string, string>> = {
  cancel: 'end it at once, without undos and without a worker',
  retry:
    'retry it although that could forget or repeat an effect; an unsettled run that is under way is only marked as settled',
};

/** Adds `kommander runs` and its subcommands. */
export function addRunCommands(program: Command): void {
  const runs = addClusterCommand(program, {
    name: 'runs',
    summary: 'inspect and manage the runs of workflows',
    examples: { 'See what has failed': 'kommander runs list --status failed' },
  });
  const open = async (command: Command): Promise<Workflows> => {
    const { openWorkflows } = await import('../../workflows/index.ts');
    return openWorkflows(await clientOf(targetOf(command)));
  };
  const addRunSubcommand = (name: string, summary: string, exampleArguments = ''): Command =>
    addCommand(runs, {
      name,
      summary,
      examples: { 'For one order': `kommander runs ${name} checkout order-17${exampleArguments}` },
    })
      .argument('<WORKFLOW>')
      .argument('<ID>');

  addCommand(runs, {
    name: 'count',
    summary: 'count the runs of each workflow',
    examples: { 'For a script': 'kommander runs count --output json' },
  }).action(async (_: object, command: Command) => {
    const workflows = await (await open(command)).counts();
    const rows = workflows.map((each) => [
      each.workflow,
      ...statuses.map((name) => `${each[name]}`),
    ]);
    show(command, { workflows }, () => tableText(['workflow', ...statuses], rows) || 'no runs\n');
  });

  addCommand(runs, {
    name: 'list',
    summary: 'print the newest runs',
    examples: { 'Those that wait': 'kommander runs list checkout --status waiting' },
  })
    .argument('[WORKFLOW]')
    .addOption(
      withChoices(new Option('--status <STATUS>', 'only the runs with this status'), statuses),
    )
    .option(
      '--unsettled',
      'only the runs that have left effects, or whose effects are unknown after a recovery or restore',
    )
    .option('--limit <N>', 'how many, up to 1000', '20')
    .option('--before <CURSOR>', 'continue after the run that has this cursor in the JSON')
    .action(async (workflow: string | undefined, flags: ListFlags, command: Command) => {
      const { status, before, unsettled } = flags;
      const limit = countIn('--limit', flags.limit, 1);
      const found = await (await open(command)).list({
        workflow,
        status,
        limit,
        before,
        unsettled,
      });
      const rows = found.map((run) => [
        run.workflow,
        run.id,
        statusText(run),
        timeText(run.startedAtMs),
        cutToFit(run.error ?? run.waitsFor ?? '-', noteLengthMax),
      ]);
      const heads = ['workflow', 'id', 'status', 'started', 'note'];
      show(command, { runs: found }, () => tableText(heads, rows) || 'no runs\n');
    });

  addRunSubcommand('show', 'print a run with its steps').action(
    async (workflow: string, id: string, _: object, command: Command) => {
      const run = await (await open(command)).inspect(workflow, id);
      if (run === undefined) process.exitCode = 1;
      show(command, { run: run === undefined ? null : asJson(run) }, () =>
        run === undefined ? 'no such run is kept\n' : runText(run),
      );
    },
  );

  addRunSubcommand('signal', 'send a signal to a run', ` shipped '{"parcel":"P4"}'`)
    .argument('<NAME>')
    .argument('[DATA]', 'JSON, or else a string')
    .option(
      '--idempotency-key <KEY>',
      'ignore the signal if one with this name and key was accepted',
    )
    .action(async (...[workflow, id, name, data, { idempotencyKey }, command]: SignalArguments) => {
      const value: unknown = data === undefined ? undefined : JSON.parse(jsonText(data));
      await (await open(command)).signal(workflow, id, name, value, { idempotencyKey });
      show(command, { changed: true }, () => '');
    });

  for (const [name, summary, unchanged] of [
    ['cancel', 'have a run undo its steps and end', 'has ended already'],
    [
      'retry',
      'let a failed or stuck run go on',
      'is neither failed nor stuck; --force marks an unsettled one as settled if it is under way',
    ],
    ['remove', 'delete a run that has ended', 'has not ended; cancel it first'],
  ] as const) {
    const subcommand = addRunSubcommand(name, summary);
    const force = forceHelp[name];
    if (force !== undefined) subcommand.option('--force', force);
    subcommand.action(
      async (workflow: string, id: string, { force = false }: { force?: boolean }) => {
        const changed = await (await open(subcommand))[name](workflow, id, { force });
        show(subcommand, { changed }, () => (changed ? '' : `the run ${unchanged}\n`));
        if (!changed) process.exitCode = 1;
      },
    );
  }
}

type SignalArguments = [
  string,
  string,
  string,
  string | undefined,
  { readonly idempotencyKey?: string },
  Command,
];

interface ListFlags {
  readonly status?: RunStatus;
  readonly unsettled?: true;
  readonly limit: string;
  readonly before?: string;
}

/** An unsettled run has left effects behind, or its effects are unknown after a recovery. */
function statusText({ status, isStopping, isUnsettled }: RunSummary): string {
  if (isStopping) return `${status}, undoing`;
  return isUnsettled ? `${status}, unsettled` : status;
}

function runText(run: RunDetails): string {
  const facts = [
    ['status', `${statusText(run)} since ${timeText(run.sinceMs)}`],
    ['started', timeText(run.startedAtMs)],
    ['input', valueText(run.input)],
    ...(run.progress === undefined ? [] : [['progress', valueText(run.progress)]]),
    ...(run.status === 'completed' ? [['result', valueText(run.result)]] : []),
    ...(run.unreadSignals.length > 0 ? [['unread signals', run.unreadSignals.join(', ')]] : []),
  ];
  const steps = run.steps.map((step) => [
    step.name,
    [step.kind, step.target].join(' ').trim(),
    step.status,
    timeText(step.sinceMs),
    failuresText(step),
    cutToFit(noteOf(step), noteLengthMax),
  ]);
  const heads = ['step', 'kind', 'status', 'since', 'failures', 'note'];
  const error = run.error === undefined ? '' : `${escapeControlCharacters(run.error)}\n`;
  const remains = run.remaining.map(({ name, reason, target }) => [
    name ?? '(any step that was running)',
    reasons[reason],
    target ?? '-',
  ]);
  const tables = [tableText(heads, steps), tableText(['remains', 'why', 'target'], remains)];
  return [linesText(alignedLines(facts)), error, ...tables].filter(Boolean).join('\n');
}

function failuresText({ failureCount, lostCount }: StepSummary): string {
  return lostCount === undefined ? `${failureCount || '-'}` : `${failureCount}, ${lostCount} lost`;
}

function noteOf({ status, dueMs, error, result, isLate }: StepSummary): string {
  if (status === 'done') return valueText(result);
  if (isLate) return `succeeded late: ${valueText(result)}`;
  return [dueMs && `until ${timeText(dueMs)}`, error].filter(Boolean).join(', after: ') || '-';
}

function valueText(value: unknown): string {
  return value === undefined ? '-' : inspect(value, { breakLength: Infinity, depth: 4 });
}

/** Converts the values that JSON lacks in the same way as the HTTP API does. */
function asJson(run: RunDetails): unknown {
  const plain = (_: string, value: unknown): unknown => {
    if (value instanceof Uint8Array) return Buffer.from(value).toString('base64');
    if (value instanceof Map || value instanceof Set) return [...value];
    return typeof value === 'bigint' ? `${value}` : value;
  };
  return JSON.parse(JSON.stringify(run, plain));
}
