import { skipWithout } from '../../support/backups/stores.js';
import t from '../../support/exact-tap.js';
import { runClusterStory } from './cluster-story.js';

t.setTimeout(0);
t.test('a cluster with its backups in Garage', { skip: skipWithout('garage') }, (t) =>
  runClusterStory(t, 'garage'),
);
