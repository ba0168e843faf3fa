// The remote procedure calls from peers that this layer answers. A topic is one kind of call.

import type { Topic } from '../peers/index.ts';
import { copyTopics } from './copies/remote-copies.ts';
import { chainTopic } from './diagnosis/certificate-report.ts';
import { diagnosisTopic } from './diagnosis/inquiry.ts';
import { rebuildTopic } from './divergence/rebuild.ts';
import { replicaQueryTopic } from './routing/replica-query.ts';
import { ticketsTopic } from './sessions/tickets.ts';
import type { Api } from './state/context.ts';
import { upgradeTopic, usedFeaturesTopic } from './upgrade/report.ts';

export const apiTopics: readonly Topic<unknown, unknown, Api>[] = [
  ticketsTopic,
  replicaQueryTopic,
  rebuildTopic,
  upgradeTopic,
  usedFeaturesTopic,
  diagnosisTopic,
  chainTopic,
  ...copyTopics,
];
