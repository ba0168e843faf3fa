// The remote procedure calls from peers that this layer answers. A topic is one kind of call.

import type { Topic } from '../peers/index.ts';
import { lossTopic, progressTopic, surveyDigestTopic, surveyTopic } from './backup/continuous.ts';
import { silenceTopic } from './backup/paused.ts';
import { positionsTopic } from './backup/positions.ts';
import { memoryTopic } from './backup/progress-exchange.ts';
import { stoppedTopics } from './backup/stopped-logs.ts';
import { copyTopics } from './copies/remote-copies.ts';
import { storesTopic } from './diagnosis/store-reports.ts';
import { diagnosisTopics } from './diagnosis/topics.ts';
import { rebuildTopic } from './divergence/rebuild.ts';
import { replicaQueryTopic } from './routing/replica-query.ts';
import { messagesTopic } from './services/messages/delivery-wait.ts';
import { ticketsTopic } from './sessions/tickets.ts';
import type { Api } from './state/context.ts';
import { upgradeTopic, usedFeaturesTopic } from './upgrade/report.ts';

export const apiTopics: readonly Topic<unknown, unknown, Api>[] = [
  ticketsTopic,
  replicaQueryTopic,
  rebuildTopic,
  upgradeTopic,
  usedFeaturesTopic,
  storesTopic,
  ...diagnosisTopics,
  ...copyTopics,
  ...stoppedTopics,
  positionsTopic,
  progressTopic,
  lossTopic,
  surveyTopic,
  surveyDigestTopic,
  memoryTopic,
  silenceTopic,
  messagesTopic,
];
