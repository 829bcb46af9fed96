/** Closes an application with the module of examples/nestjs while a handler runs. */
import { strict as assert } from 'node:assert';
import { EventEmitter, once } from 'node:events';
import { test } from 'node:test';
import type { DynamicModule } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { QuorateClient, Worker } from 'quorate-cluster';
import { QuorateModule } from './quorate.module';

for (const place of ['first', 'last'])
  test(`a handler ends before its providers are destroyed, if the module is imported ${place}`, async (t) => {
    const seen: string[] = [];
    const events = new EventEmitter();
    const withProvider = (name: string, options = {}): DynamicModule => ({
      module: class Feature {},
      providers: [
        {
          provide: name,
          inject: [QuorateClient],
          useFactory: () => ({ onModuleDestroy: () => seen.push(name) }),
        },
      ],
      exports: [name],
      ...options,
    });
    const database = withProvider('database');
    const users = withProvider('users', { imports: [database] });
    const others = [withProvider('config', { global: true }), database, users];
    const quorate = QuorateModule.forRoot({
      managers: [process.env.QUORATE_MANAGERS as string],
      token: process.env.QUORATE_TOKEN,
      workerToken: process.env.QUORATE_WORKER_TOKEN,
      imports: [users],
      handlers: {
        inject: [QuorateClient, 'users', 'config'],
        useFactory: (client: QuorateClient) => ({
          async slow() {
            const draining = once(events, 'draining');
            events.emit('started');
            await draining;
            await client.submit('followUp');
            seen.push('handler');
          },
        }),
      },
    });
    const imports = place === 'first' ? [quorate, ...others] : [...others, quorate];
    const app = await NestFactory.createApplicationContext({ module: class App {}, imports });
    const worker = app.get(Worker);
    const close = worker.close.bind(worker);
    t.mock.method(worker, 'close', (options: object) => {
      events.emit('draining');
      return close(options);
    });

    await Promise.all([once(events, 'started'), app.get(QuorateClient).submit('slow')]);
    await app.close();
    assert.deepEqual(seen, ['handler', 'users', 'database', 'config']);
  });
