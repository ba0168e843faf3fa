// `kommander runs`: lists and inspects the runs of workflows, and signals, cancels, retries and
// removes them.

import { inspect } from 'node:util';
import { type Command, Option } from 'commander';
import { harmless } from '../../base/shown-json.ts';
import { timeText } from '../../base/wording.ts';
import type { RunDetails, RunStatus, StepSummary, Workflows } from '../../workflows/index.ts';
import { countIn } from '../arguments.ts';
import { addClusterCommand, addCommand, choosing } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { show } from '../terminal/output.ts';
import { alignedLines, linesText } from '../terminal/table.ts';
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

export function addRunCommands(program: Command): void {
  const runs = addClusterCommand(program, {
    name: 'runs',
    summary: 'look after the runs of workflows',
    examples: { 'See what has failed': 'kommander runs list --status failed' },
  });
  const open = async (command: Command): Promise<Workflows> => {
    const { openWorkflows } = await import('../../workflows/index.ts');
    return openWorkflows(await clientOf(targetOf(command)));
  };
  const forRun = (name: string, summary: string, more = ''): Command =>
    addCommand(runs, {
      name,
      summary,
      examples: { 'For one order': `kommander runs ${name} checkout order-17${more}` },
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
      choosing(new Option('--status <STATUS>', 'only the runs with this status'), statuses),
    )
    .option('--limit <N>', 'how many, up to 1000', '20')
    .option('--before <CURSOR>', 'go on after the run that has this cursor in the JSON')
    .action(async (workflow: string | undefined, flags: ListFlags, command: Command) => {
      const { status, before } = flags;
      const limit = countIn('--limit', flags.limit, 1);
      const found = await (await open(command)).list({ workflow, status, limit, before });
      const rows = found.map((run) => [
        run.workflow,
        run.id,
        run.status,
        timeText(run.startedAtMs),
        cut(run.error ?? run.waitsFor ?? '-'),
      ]);
      const heads = ['workflow', 'id', 'status', 'started', 'note'];
      show(command, { runs: found }, () => tableText(heads, rows) || 'no runs\n');
    });

  forRun('show', 'print a run with its steps').action(
    async (workflow: string, id: string, _: object, command: Command) => {
      const run = await (await open(command)).inspect(workflow, id);
      if (run === undefined) process.exitCode = 1;
      show(command, { run: run === undefined ? null : asJson(run) }, () =>
        run === undefined ? 'no such run is kept\n' : runText(run),
      );
    },
  );

  forRun('signal', 'send a signal to a run', ` shipped '{"parcel":"P4"}'`)
    .argument('<NAME>')
    .argument('[DATA]', 'JSON, or else a text')
    .action(async (...[workflow, id, name, data, , command]: SignalArguments) => {
      const value: unknown = data === undefined ? undefined : JSON.parse(jsonText(data));
      await (await open(command)).signal(workflow, id, name, value);
      show(command, { changed: true }, () => '');
    });

  for (const [name, summary, unchanged] of [
    ['cancel', 'have a run undo its steps and end', 'has ended already'],
    ['retry', 'let a failed or stuck run go on', 'is neither failed nor stuck'],
    ['remove', 'delete a run that has ended', 'has not ended; cancel it first'],
  ] as const) {
    const own = forRun(name, summary);
    if (name === 'cancel')
      own.option('--force', 'end it at once, without undos and without a worker');
    own.action(async (workflow: string, id: string, { force = false }: { force?: boolean }) => {
      const changed = await (await open(own))[name](workflow, id, { force });
      show(own, { changed }, () => (changed ? '' : `the run ${unchanged}\n`));
      if (!changed) process.exitCode = 1;
    });
  }
}

type SignalArguments = [string, string, string, string | undefined, object, Command];

interface ListFlags {
  readonly status?: RunStatus;
  readonly limit: string;
  readonly before?: string;
}

function runText(run: RunDetails): string {
  const facts = [
    ['status', `${run.status} since ${timeText(run.sinceMs)}`],
    ['started', timeText(run.startedAtMs)],
    ['input', valueText(run.input)],
    ...(run.status === 'completed' ? [['result', valueText(run.result)]] : []),
    ...(run.unreadSignals.length > 0 ? [['unread signals', run.unreadSignals.join(', ')]] : []),
  ];
  const steps = run.steps.map((step) => [
    step.name,
    [step.kind, step.target].join(' ').trim(),
    step.status,
    timeText(step.sinceMs),
    `${step.failureCount || '-'}`,
    cut(noteOf(step)),
  ]);
  const heads = ['step', 'kind', 'status', 'since', 'failures', 'note'];
  const error = run.error === undefined ? '' : `${harmless(run.error)}\n`;
  return [linesText(alignedLines(facts)), error, tableText(heads, steps)]
    .filter(Boolean)
    .join('\n');
}

function noteOf({ status, dueMs, error, result }: StepSummary): string {
  if (status === 'done') return valueText(result);
  return [dueMs && `until ${timeText(dueMs)}`, error].filter(Boolean).join(', after: ') || '-';
}

function tableText(heads: readonly string[], rows: readonly string[][]): string {
  return rows.length === 0 ? '' : linesText(alignedLines([[...heads], ...rows]));
}

function valueText(value: unknown): string {
  return value === undefined ? '-' : inspect(value, { breakLength: Infinity, depth: 4 });
}

function cut(text: string): string {
  return text.length > 72 ? `${text.slice(0, 71).toWellFormed()}…` : text;
}

/** As the port writes results. */
function asJson(run: RunDetails): unknown {
  const plain = (_: string, value: unknown): unknown => {
    if (value instanceof Uint8Array) return Buffer.from(value).toString('base64');
    if (value instanceof Map || value instanceof Set) return [...value];
    return typeof value === 'bigint' ? `${value}` : value;
  };
  return JSON.parse(JSON.stringify(run, plain));
}
