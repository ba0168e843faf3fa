// The first page, below the verdict on the cluster's health: what is wrong and what to do, the
// nodes, and their activity.

import { html, nothing } from 'lit-html';
import { guard } from 'lit-html/directives/guard.js';
import { eventsView } from '../event-list.ts';
import { nodesView } from '../nodes.ts';
import type { Page } from '../page.ts';
import { plotsView } from '../plots.ts';
import { state } from '../state.ts';
import { findingsView } from '../why.ts';

export const overviewPage: Page = {
  title: 'Overview',
  view(_, cluster) {
    const { findings } = cluster;
    const { points, pointedMs, staleReason, nowMs, events } = state;
    const title = findings.every(({ severity }) => severity === 'info') ? 'Notes' : 'Why?';
    return html`
      ${findings.length > 0 ? html`<section><header><h2>${staleReason ? 'Last known findings' : title}</h2></header>${findingsView(findings)}</section>` : nothing}
      ${nodesView(cluster)}
      ${guard([points, pointedMs, staleReason && nowMs], plotsView)}
      ${events.length > 0 ? eventsView() : nothing}`;
  },
};
