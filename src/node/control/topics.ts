// The remote procedure calls from peers that this layer answers. A topic is one kind of call.

import type { Topic } from '../peers/index.ts';
import { clockTopic } from '../peers/index.ts';
import { balanceTopics } from './balance/balancer.ts';
import { receiverTopic } from './balance/moves.ts';
import { newsTopic } from './gossip/receiving.ts';
import { commitTopic, mapTopic, mapVersionTopic } from './map/map-commands.ts';
import { copiesTopic } from './partitions/copies-check.ts';
import { machinesTopic } from './partitions/machine-calls.ts';
import {
  nextMachineTopic,
  replicaTopic,
  splitObstacleTopic,
  stepTopic,
} from './partitions/range-calls.ts';
import { absencesTopic } from './standbys/absences.ts';
import { standbyHealthTopic } from './standbys/report.ts';
import type { Control } from './state/context.ts';

export const controlTopics: readonly Topic<unknown, unknown, Control>[] = [
  commitTopic,
  newsTopic,
  mapTopic,
  mapVersionTopic,
  stepTopic,
  replicaTopic,
  splitObstacleTopic,
  copiesTopic,
  nextMachineTopic,
  machinesTopic,
  clockTopic,
  absencesTopic,
  receiverTopic,
  standbyHealthTopic,
  ...balanceTopics,
];
