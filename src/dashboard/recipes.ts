// The queues, schedules and locks. Nothing is shown while the cluster has none.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { Overview } from '../recipes/watching/overview.ts';
import { actionButton } from './action-dialog.ts';
import { icon, notice } from './parts.ts';
import { drainQueue, pauseQueue, removeSchedule } from './recipe-actions.ts';
import { changeRecipes, openPanel, refreshRecipes } from './recipe-polling.ts';
import { canAct, state } from './state.ts';
import type { Tone } from './verdict.ts';
import { age, whole } from './words.ts';

/** A row has its name, its figures by their titles, and its buttons. */
interface Row {
  readonly name: string;
  readonly condition?: readonly [Tone, string];
  readonly cells: Readonly<Record<string, unknown>>;
  readonly buttons?: unknown;
}

const scheduleTones = {
  overdue: 'warning',
  failed: 'warning',
  running: 'good',
  waiting: 'good',
} as const;

export function recipesView(): TemplateResult | undefined {
  const { overview, prefix = '', error } = state.recipes ?? {};
  if (overview === undefined) return undefined;
  const { queues, schedules, locks } = overview;
  const isEmpty = queues.count + schedules.count + locks.count === 0;
  if (isEmpty && prefix === '' && document.activeElement?.id !== 'prefix') return undefined;
  const narrow = ({ target }: Event): void => {
    changeRecipes({ prefix: (target as HTMLInputElement).value });
    void refreshRecipes();
  };
  return html`<section class="recipes">
    <header>
      <h2>Queues, schedules and locks</h2>
      <input id="prefix" type="search" maxlength="256" aria-label="Names that begin with" placeholder="Names that begin with…" @input=${narrow} />
    </header>
    ${error ? notice('warning', `These figures are not current: ${error}.`) : nothing}
    ${isEmpty ? html`<p class="muted">No name begins with this text.</p>` : nothing}
    ${listView('Queue', queues.count, queueRows(overview))}
    ${listView('Schedule', schedules.count, scheduleRows(overview))}
    ${listView('Lock', locks.count, lockRows(overview))}
  </section>`;
}

function queueRows({ queues, nowMs }: Overview): Row[] {
  return queues.first.map((queue) => {
    const { name, ready, taken, delayed, failed, readySinceMs, isPaused } = queue;
    const shown =
      (['failed', 'ready', 'delayed', 'taken'] as const).find((each) => queue[each] > 0) ?? 'ready';
    const open = (): void => openPanel({ name, shown, offset: 0, sought: '' });
    const words = [isPaused && 'paused', queue.isStalled && 'behind', failed > 0 && 'failed jobs'];
    const tone = queue.isStalled || failed > 0 ? 'warning' : isPaused ? 'info' : 'good';
    return {
      name,
      condition: [tone, words.filter(Boolean).join(', ') || 'open'],
      cells: {
        Ready: whole(ready),
        Oldest: readySinceMs === undefined ? '–' : age(nowMs - readySinceMs),
        Taken: whole(taken),
        Delayed: whole(delayed),
        Failed: whole(failed),
      },
      buttons: canAct()
        ? [
            html`<button @click=${open}>Jobs</button>`,
            actionButton(isPaused ? 'Resume' : 'Pause', pauseQueue(name, !isPaused)),
            actionButton('Drain', drainQueue(name)),
          ]
        : nothing,
    };
  });
}

function scheduleRows({ schedules, nowMs }: Overview): Row[] {
  return schedules.first.map(({ name, cron, timeZone, nextMs = nowMs, last, state: own }) => ({
    name,
    condition: [scheduleTones[own], own],
    cells: {
      Times: html`${cron} <small>${timeZone}</small>`,
      'Next run': nextMs < nowMs ? `due for ${age(nowMs - nextMs)}` : `in ${age(nextMs - nowMs)}`,
      'Last run': last
        ? html`${last.outcome} ${age(nowMs - (last.endedMs ?? last.startedMs))} ago <small class="error">${last.error}</small>`
        : '–',
    },
    buttons: actionButton('Remove', removeSchedule(name)),
  }));
}

function lockRows({ locks }: Overview): Row[] {
  return locks.first.map(({ name, nodeId, token, waiting }) => ({
    name,
    cells: { Holder: nodeId || '–', Token: token, Waiting: whole(waiting) },
  }));
}

/** On a narrow page each row becomes a block, whose cells carry their titles. */
export function listView(
  kind: string,
  count: number,
  rows: readonly Row[],
): TemplateResult | undefined {
  const [first] = rows;
  if (first === undefined) return undefined;
  const views = rows.map(
    ({ name, condition, cells, buttons }) => html`<tr>
      <th scope="row">${name}</th>
      <td>${condition && html`<span class="condition ${condition[0]}">${icon(condition[0])}<span>${condition[1]}</span></span>`}</td>
      ${Object.entries(cells).map(([title, cell]) => html`<td data-title=${title}>${cell}</td>`)}
      <td><footer>${buttons}</footer></td>
    </tr>`,
  );
  return html`<div class="card recipe-list">
    <table aria-label="${kind}s">
      <thead><tr><th>${kind}</th><th>${first.condition && 'State'}</th>${Object.keys(first.cells).map((title) => html`<th>${title}</th>`)}<td></td></tr></thead>
      <tbody data-kind="${kind}s">${views}</tbody>
    </table>
    ${count > rows.length ? html`<p class="muted">${rows.length} of ${whole(count)}, those in trouble first. Type the beginning of a name for others.</p>` : nothing}
  </div>`;
}
