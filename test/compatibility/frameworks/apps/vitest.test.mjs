import { QuorateClient, Worker } from 'quorate-cluster';
import { createTestCluster } from 'quorate-cluster/testing';
import { expect, test, vi } from 'vitest';
import cases from './runner-cases.cjs';

cases({ test, expect, timers: vi, QuorateClient, Worker, createTestCluster });
