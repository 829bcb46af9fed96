import { skipWithout } from '../../support/backups/stores.ts';
import t from '../../support/exact-tap.ts';
import { runClusterStory } from './cluster-story.ts';

t.setTimeout(0);
t.test('a cluster with its backups in Garage', { skip: skipWithout('garage') }, (t) =>
  runClusterStory(t, 'garage'),
);
