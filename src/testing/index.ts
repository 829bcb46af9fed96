export { createTestCluster, type TestCluster, type TestClusterOptions } from './test-cluster.ts';
