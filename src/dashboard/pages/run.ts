// The page of one run: its status, why it has failed, the effects that it has left behind, its
// timeline and its values.

import { html, nothing, type TemplateResult } from 'lit-html';
import type { RemainingEffect } from '../../workflows/index.ts';
import type { Timeline } from '../../workflows/service/timeline.ts';
import { actionButton } from '../action-dialog.ts';
import { countIn, hrefOf, type Query } from '../address.ts';
import { itemButtons } from '../item-list.ts';
import { type Column, listTable } from '../list-table.ts';
import { textBlock, valueBlock } from '../long-texts.ts';
import type { Page } from '../page.ts';
import { emptyState, factList, heading, loading, relativeTime } from '../page-parts.ts';
import { notice } from '../parts.ts';
import { forceRetry, hasEnded, runHref, runKind } from '../run-actions.ts';
import { clusterNowMs } from '../state.ts';
import { dateAndTime, formatDuration, formatInteger } from '../words.ts';
import { callWorkflows } from '../workflow-calls.ts';
import { runCondition } from './run-list.ts';
import { problemText, timelineView } from './timeline.ts';

const reasons: Readonly<Record<RemainingEffect['reason'], string>> = {
  'no-undo': 'It has taken effect, and has no undo.',
  'not-undone': 'It has taken effect, and its undo has failed or has not run.',
  unknown: 'It may have taken effect. Ask the other system.',
};

export function runPage(
  name: Pick<Timeline, 'workflow' | 'id'>,
  query: Query,
): Page<{ readonly run: Timeline | undefined }> {
  const { workflow, id: title } = name;
  const timelineRequest = {
    ...name,
    from: countIn(query.from),
    isNarrowed: query.steps === 'notable',
    opened: query.step,
  };
  const breadcrumbs = [
    ['Workflows', hrefOf(['workflows'])],
    [workflow, hrefOf(['workflows', workflow])],
  ] as const;
  let wasFound = false;
  return {
    title,
    needsFullAccess: true,
    async read(signal) {
      const run = await callWorkflows<Timeline>('timeline', timelineRequest, signal);
      wasFound ||= run !== undefined;
      return { run };
    },
    view(answer) {
      const { run } = answer ?? {};
      if (run !== undefined)
        return html`${heading({ title, breadcrumbs, badge: runCondition(run), tools: buttonsOf(run) })}${runView(run)}`;
      const reason = `No run of ${workflow} with this id is kept. It was never started, or was removed, or has ended and made room for later ones.`;
      const none = wasFound
        ? emptyState(
            'The run is no longer kept',
            'It was removed, or has made room for later ones.',
          )
        : emptyState('There is no such run', reason);
      return html`${heading({ title, breadcrumbs })}${answer ? none : loading()}`;
    },
  };
}

/** `obstacle` says why a retry is unsafe. If it is set, only a forced retry is offered. */
function buttonsOf(run: Timeline): unknown {
  if (run.obstacle === undefined) return itemButtons(runKind, run);
  const verbs = runKind.verbs.filter(({ name }) => name !== 'Retry');
  return html`${actionButton('Retry by force', forceRetry(run, run.obstacle))}${itemButtons({ ...runKind, verbs }, run)}`;
}

function runView(run: Timeline): TemplateResult {
  const { startedAtMs, sinceMs, parent, error, problem, obstacle, unreadSignals } = run;
  const isOver = hasEnded(run);
  return html`${factList({
    Started: html`${relativeTime(startedAtMs)} <small>${dateAndTime(startedAtMs)}</small>`,
    Ended: isOver ? relativeTime(sinceMs) : undefined,
    [isOver ? 'Took' : 'So far']: formatDuration((isOver ? sinceMs : clusterNowMs()) - startedAtMs),
    'Waits for': run.waitsFor,
    Parent:
      parent && html`<a href=${runHref(parent)}>${parent.id}</a> <small>${parent.workflow}</small>`,
  })}
    ${textBlock('Error', problemText(error ?? '', problem) || undefined, 'warning')}
    ${obstacle && notice('info', `A retry is unsafe: ${obstacle}.`)}
    ${run.remaining.length > 0 ? remainingView(run) : nothing}
    ${timelineView(run)}
    <div class="blocks">
      ${valueBlock('Input', run.input)}${valueBlock('Progress', run.progress)}${valueBlock('Result', run.result)}
      ${textBlock('Unread signals', unreadSignals.join('\n') || undefined)}
    </div>`;
}

function remainingView({ remaining: items, remainingCount }: Timeline): TemplateResult {
  const columns: Column<RemainingEffect>[] = [
    { title: 'Step', style: 'name', cell: ({ name }) => name ?? 'a step that had just begun' },
    { title: 'Target', cell: ({ target }) => target },
    { title: 'Why', style: 'text', cell: ({ reason }) => reasons[reason] },
  ];
  const keyOf = (item: RemainingEffect): string => String(items.indexOf(item));
  const count = remainingCount > items.length ? `the first ${items.length} of ` : '';
  return html`<section>
    <header><h2>What remains <small>${count}${formatInteger(remainingCount)}</small></h2></header>
    <div class="card scrolling">${listTable({ label: 'What remains', columns, items, keyOf })}</div>
  </section>`;
}
