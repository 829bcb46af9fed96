import { QuorateClient, Worker } from 'quorate';
import { createTestCluster } from 'quorate/testing';
import { expect, test, vi } from 'vitest';
import cases from './runner-cases.cjs';

cases({ test, expect, timers: vi, QuorateClient, Worker, createTestCluster });
