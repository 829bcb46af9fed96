import { skipWithout } from '../../backups/stores.js';
import t from '../../exact-tap.js';
import { runClusterStory } from './cluster-story.js';

t.setTimeout(0);
t.test('a cluster with its backups in MinIO', { skip: skipWithout('minio') }, (t) =>
  runClusterStory(t, 'minio'),
);
