// The page of one job, by its id or its unique id.

import { html, type TemplateResult } from 'lit-html';
import type { FoundItem } from '../../recipes/jobs/job-search.ts';
import { hrefOf } from '../address.ts';
import { itemButtons } from '../item-list.ts';
import { textBlock } from '../long-texts.ts';
import type { Page } from '../page.ts';
import {
  emptyState,
  factList,
  heading,
  loading,
  relativeTime,
  statusBadge,
} from '../page-parts.ts';
import { callRecipe, jobKind } from '../recipe-actions.ts';
import { dateAndTime, formatInteger } from '../words.ts';

export function jobPage(name: string, id: string): Page<readonly FoundItem[]> {
  const breadcrumbs = [
    ['Queues', hrefOf(['queues'])],
    [name, hrefOf(['queues', name])],
  ] as const;
  // Digits may be the id of one job, and the unique id of another. Both are shown then.
  const ids = /^\d{1,15}$/.test(id) ? [Number(id), id] : [id];
  let wasFound = false;
  const none = (): TemplateResult =>
    wasFound
      ? emptyState('The job has left the queue', 'A job that is done or removed is not kept.')
      : emptyState(
          'There is no such job',
          'The queue has no job with this id or unique id. One that is done is not kept.',
        );
  return {
    title: `Job ${id}`,
    needsFullAccess: true,
    async read(signal) {
      const found = await Promise.all(
        ids.map((id) =>
          callRecipe<FoundItem | undefined>({ kind: 'queue.find', name, id }, signal),
        ),
      );
      wasFound ||= found.some((it) => it !== undefined);
      return [...new Map(found.flatMap((it) => it ?? []).map((it) => [it.item.id, it])).values()];
    },
    view(jobs) {
      if (!jobs?.length)
        return html`${heading({ title: `Job ${id}`, breadcrumbs })}${jobs ? none() : loading()}`;
      return jobs.map((job) => {
        const badge = statusBadge(job.state === 'failed' ? 'warning' : 'info', job.state);
        const tools = itemButtons(jobKind(name), job);
        return html`${heading({ title: `Job ${job.item.id}`, breadcrumbs, badge, tools })}${jobView(job)}`;
      });
    },
  };
}

function jobView({ item, dueMs, owner, error, failedAtMs }: FoundItem): TemplateResult {
  const time = (ms: number | undefined): unknown =>
    ms && html`${relativeTime(ms)} <small>${dateAndTime(ms)}</small>`;
  return html`${factList({
    Failed: time(failedAtMs),
    Due: time(dueMs),
    Worker: owner,
    Attempts: formatInteger(item.attempt),
    'Lost with a worker': item.lostCount,
    'Unique id': item.uniqueId,
  })}
    ${textBlock('Error', error, 'warning')}${textBlock('Value', indented(item.json))}`;
}

/** JSON that parsing would change, such as a huge number, is not indented but stays as it is. */
function indented(json: string): string {
  try {
    const value: unknown = JSON.parse(json);
    return JSON.stringify(value) === json ? JSON.stringify(value, undefined, 2) : json;
  } catch (error) {
    if (error instanceof SyntaxError) return json;
    throw error;
  }
}
