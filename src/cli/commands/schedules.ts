// `kommander schedule`: shows the schedules that programs have set, and removes them.

import type { Command } from 'commander';
import { timeText } from '../../base/wording.ts';
import type { ScheduleStatus } from '../../client/with-recipes.ts';
import { scheduleStateOf } from '../../recipes/watching/troubles.ts';
import { systemClock } from '../../time/system-clock.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import { show } from '../terminal/output.ts';
import { alignedLines, linesText, tableText } from '../terminal/table.ts';

export function addScheduleCommands(program: Command): void {
  const schedule = addClusterCommand(program, {
    name: 'schedule',
    summary: 'list, show and remove schedules',
    examples: { 'See the last and next runs': 'kommander schedule list' },
  });

  addCommand(schedule, {
    name: 'list',
    summary: 'print the schedules with their last and next runs',
    examples: { 'Those of one application': 'kommander schedule list shop/' },
  })
    .argument('[PREFIX]')
    .action(async (prefix: string | undefined, _: object, command: Command) => {
      const schedules = await (await clientOf(targetOf(command))).listSchedules({
        prefix: prefix ?? '',
      });
      show(
        command,
        { schedules },
        () => tableText(heads, schedules.map(cellsOf)) || 'no schedules\n',
      );
    });

  addCommand(schedule, {
    name: 'show',
    summary: 'print one schedule, with its runs and its last error',
    examples: { 'See why it has failed': 'kommander schedule show report' },
  })
    .argument('<NAME>')
    .action(async (name: string, _: object, command: Command) => {
      const found = await (await clientOf(targetOf(command))).scheduleStatus(name);
      show(command, { schedule: found ?? null }, () => (found ? detailsOf(found) : unknown(name)));
      if (!found) process.exitCode = 1;
    });

  addCommand(schedule, {
    name: 'remove',
    summary: 'end a schedule and its runs, until a program sets it again',
    examples: { 'One that no program runs any more': 'kommander schedule remove report' },
  })
    .argument('<NAME>')
    .action(async (name: string, _: object, command: Command) => {
      const client = await clientOf(targetOf(command));
      const found = await client.removeSchedule(name);
      show(command, { found }, () => (found ? '' : unknown(name)));
      if (!found) process.exitCode = 1;
    });
}

const heads = ['name', 'cron', 'time zone', 'last run', 'next run', 'running'];

function cellsOf(status: ScheduleStatus): string[] {
  const { name, cron, timeZone, last, nextMs, running } = status;
  const remark = scheduleStateOf(status, systemClock.wallMs()) === 'overdue' ? ' overdue' : '';
  const lastRun = last === undefined ? '-' : `${timeText(last.startedMs)} ${last.outcome}`;
  const nextRun = nextMs === undefined ? '-' : timeText(nextMs) + remark;
  return [name, cron, timeZone, lastRun, nextRun, `${running.length}`];
}

function detailsOf(status: ScheduleStatus): string {
  const rows = cellsOf(status).map((cell, at) => [heads[at] ?? '', cell]);
  for (const { startedMs, nodeId, attempt } of status.running)
    rows.push(['', `since ${timeText(startedMs)} on ${nodeId}, attempt ${attempt}`]);
  if (status.last?.error !== undefined) rows.push(['last error', status.last.error]);
  return linesText(alignedLines(rows));
}

function unknown(name: string): string {
  return linesText([`no schedule has the name "${name}"`]);
}
