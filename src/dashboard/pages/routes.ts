// The page of each address. To add one, write its file beside this one, add its path here, and
// describe it in docs/operate/dashboard.md.

import { html } from 'lit-html';
import { type Address, hrefOf } from '../address.ts';
import type { Page } from '../page.ts';
import { emptyState, heading } from '../page-parts.ts';
import { backupPage } from './backup.ts';
import { failedEventsPage, failedMessagesPage } from './failed.ts';
import { jobPage } from './job.ts';
import { overviewPage } from './overview.ts';
import { partitionsPage } from './partition-list.ts';
import { queuePage } from './queue.ts';
import { queuesPage } from './queue-list.ts';
import { runPage } from './run.ts';
import { runsPage } from './run-list.ts';
import { servicePage } from './service.ts';
import { servicesPage } from './service-list.ts';
import { tablePage, tablesPage } from './tables.ts';

const unknownPage: Page = {
  title: 'No such page',
  view: () => html`${heading({ title: 'No such page' })}
    ${emptyState('This address names no page', html`It may have been cut short. Go to the <a href=${hrefOf([])}>overview</a>.`)}`,
};

export function pageOf({ path, query }: Address): Page {
  const [section, name, ...rest] = path;
  // An id that was typed into the address may have slashes that are not escaped.
  const id = rest.join('/');
  switch (section) {
    case undefined:
      return overviewPage;
    case 'services':
      if (name === undefined) return servicesPage;
      if (id === '') return servicePage(name);
      if (id === 'data') return tablesPage(name);
      if (rest[0] === 'data') return tablePage(name, rest.slice(1).join('/'), query);
      if (id === 'messages') return failedMessagesPage(name, query);
      return rest[0] === 'events' && rest[1] ? failedEventsPage(name, rest[1], query) : unknownPage;
    case 'workflows':
      return name && id ? runPage({ workflow: name, id }, query) : runsPage(name, query);
    case 'queues':
      if (name === undefined) return queuesPage(query);
      return id ? jobPage(name, id) : queuePage(name, query);
    case 'partitions':
      return name === undefined ? partitionsPage(query) : unknownPage;
    case 'backup':
      return name === undefined ? backupPage(query) : unknownPage;
    default:
      return unknownPage;
  }
}
