// The dialog for an operator's action: choose a node, review the plan, confirm, and see the result.
// Only the plan that was shown is carried out: one that depends on the cluster is made again when
// it is confirmed, and must be the same. Nothing is retried automatically. A task's phases are
// `choosing`, `planning`, `planned`, `running`, and then `done` or `failed`.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { Action, ActionOutcome, Plan } from './actions.ts';
import { nodeName, notice, prose, table } from './parts.ts';
import { refresh, refreshPage } from './polling.ts';
import { isDefiniteRefusal, reasonOf } from './requests.ts';
import { canAct, state, type Task, update } from './state.ts';
import type { Tone } from './verdict.ts';
import { formatInteger, sentence } from './words.ts';

const tones: Partial<Record<Task['phase'], Tone>> = {
  planned: 'warning',
  done: 'good',
  failed: 'critical',
};

export function actionButton(label: string, action: Action): TemplateResult | undefined {
  return canAct() ? html`<button @click=${() => begin(action, '')}>${label}…</button>` : undefined;
}

export function actionDialog(): TemplateResult {
  return html`<dialog aria-labelledby="action-title" @cancel=${dismiss}>${state.task && form(state.task)}</dialog>`;
}

async function begin(action: Action, choice: string): Promise<void> {
  state.task?.stop.abort();
  const task: Task = { action, choice, phase: 'choosing', stop: new AbortController() };
  update({ task });
  if (action.choice && choice === '') return;
  advance(task, { phase: 'planning', message: 'Making the plan…' });
  const plan = await planOf(task);
  if (plan) advance(task, { phase: 'planned', plan, message: undefined });
}

async function planOf(task: Task): Promise<Plan | undefined> {
  try {
    return await task.action.plan(task.stop.signal, task.choice);
  } catch (error) {
    advance(task, { phase: 'failed', message: sentence(`There is no plan: ${reasonOf(error)}`) });
    return undefined;
  }
}

async function confirm(task: Task): Promise<void> {
  advance(task, { phase: 'running', message: 'Working… Keep this page open.' });
  const plan = task.plan?.isFixed ? task.plan : await planOf(task);
  if (!plan) return;
  if (JSON.stringify(plan) !== JSON.stringify(task.plan)) {
    const message =
      'The cluster has changed, and so has the plan. Nothing was done: read it again.';
    return advance(task, { phase: 'planned', plan, message });
  }
  try {
    const outcome = await plan.run(task.stop.signal, (message) => advance(task, { message }));
    if (typeof outcome === 'string') advance(task, { phase: 'done', message: outcome });
    else advance(task, { phase: 'done', message: outcome.message, outcome });
  } catch (error) {
    const isUnsure = !isDefiniteRefusal(error) && !task.action.changesNothing;
    const uncertaintyNote = isUnsure
      ? ' The outcome is unknown. The change may have been made, or a part of it: look before you repeat it.'
      : '';
    advance(task, {
      phase: 'failed',
      message: sentence(reasonOf(error), state.cluster?.nodes) + uncertaintyNote,
    });
  }
  await Promise.all([refresh(), refreshPage()]);
}

/** Does nothing for a task that was closed or replaced meanwhile. */
function advance({ stop }: Task, changes: Partial<Task>): void {
  if (state.task?.stop === stop) update({ task: { ...state.task, ...changes } });
}

/**
 * Closes the dialog. While an action runs, Escape (`cancel`) is ignored, and the button only stops
 * the waiting: the dialog stays open to say what may have happened.
 */
function dismiss(event: Event): void {
  event.preventDefault();
  const isRunning = state.task?.phase === 'running';
  if (isRunning && event.type === 'cancel') return;
  state.task?.stop.abort();
  if (!isRunning) update({ task: undefined });
}

function form(task: Task): TemplateResult {
  const { action, phase, plan, message, outcome } = task;
  const isOver = phase === 'done' || phase === 'failed';
  const isReady = phase === 'planned' && canAct();
  const submit = (event: Event): void => {
    event.preventDefault();
    // Move the focus, because the button that has it is about to be disabled.
    document.getElementById('progress')?.focus();
    void confirm(task);
  };
  const leave = phase === 'running' ? 'Stop waiting' : 'Cancel';
  return html`<form @submit=${submit}>
    <h2 id="action-title">${plan?.title ?? action.title}</h2>
    ${phase === 'choosing' && action.introduction ? html`<p class="introduction">${prose(action.introduction)}</p>` : nothing}
    ${phase === 'running' || isOver ? nothing : choices(task)}
    ${plan && phase !== 'done' ? planView(plan) : nothing}
    ${phase === 'planned' && action.confirmationText ? typedField(action.confirmationText) : nothing}
    ${state.staleReason && !isOver ? notice('warning', 'There is no contact with the node.') : nothing}
    <div id="progress" role="status" tabindex="-1">${message && notice(outcome?.tone ?? tones[phase] ?? 'info', message)}</div>
    ${outcome?.parts.map(partView)}
    <footer>
      <button type="button" @click=${dismiss}>${isOver ? 'Close' : leave}</button>
      <button class="primary ${action.confirmationText ? 'critical' : ''}" ?hidden=${isOver} ?disabled=${!isReady}>${action.buttonLabel}</button>
    </footer>
  </form>`;
}

function choices({ action, choice }: Task): TemplateResult | undefined {
  if (!action.choice || !state.cluster) return undefined;
  const { label, candidates, emptyText } = action.choice;
  const buttons = candidates(state.cluster).map(
    (
      nodeId,
    ) => html`<button type="button" aria-pressed=${nodeId === choice} @click=${() => begin(action, nodeId)}>
      ${nodeName(nodeId)}
    </button>`,
  );
  return html`<fieldset>
    <legend>${label}</legend>${buttons.length > 0 ? buttons : html`<p class="muted">${emptyText}</p>`}
  </fieldset>`;
}

function planView({ steps, table: rows = [], cautions = [] }: Plan): TemplateResult {
  return html`
    <div><h3>Plan</h3><ol>${steps.map((step) => html`<li>${prose(step)}</li>`)}</ol></div>
    ${rows.length > 1 ? table(rows) : nothing}
    ${cautions.map((caution) => notice('warning', caution))}`;
}

function partView({ title, count, entries }: ActionOutcome['parts'][number]): TemplateResult {
  const groups = [...Map.groupBy(entries, ({ reason }) => reason)].map(
    ([reason, groupEntries]) => html`<li>
      ${groupEntries.map(({ name, href }) => html`<a href=${href ?? nothing}>${name}</a> `)}
      ${reason && html`<p class="muted">${prose(reason)}</p>`}
    </li>`,
  );
  const rest =
    count > entries.length
      ? html`<li>and ${formatInteger(count - entries.length)} more</li>`
      : nothing;
  return html`<div class="account"><h3>${title}</h3><ul class="card" tabindex="0">${groups}${rest}</ul></div>`;
}

function typedField(text: string): TemplateResult {
  return html`<label>
    <span>Type <code>${text}</code> to confirm</span>
    <input required pattern=${text.replaceAll('.', '\\.')} title="The text above"
      autocomplete="off" autocapitalize="off" />
  </label>`;
}
