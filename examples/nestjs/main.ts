import { Injectable, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { defineHandlers, QuorateClient } from 'quorate-cluster';
import { QuorateModule } from './quorate.module';

@Injectable()
class Greeter {
  greet(name: string): string {
    return `Hello, ${name}`;
  }
}

@Module({ providers: [Greeter], exports: [Greeter] })
class GreeterModule {}

const createHandlers = (greeter: Greeter) =>
  defineHandlers({ greet: (name: string) => greeter.greet(name) });

@Module({
  imports: [
    QuorateModule.forRoot({
      managers: (process.env.QUORATE_MANAGERS ?? 'http://127.0.0.1:7101').split(','),
      token: process.env.QUORATE_TOKEN,
      workerToken: process.env.QUORATE_WORKER_TOKEN,
      imports: [GreeterModule],
      handlers: { inject: [Greeter], useFactory: createHandlers },
    }),
  ],
})
class AppModule {}

async function main(): Promise<void> {
  const app = await NestFactory.createApplicationContext(AppModule);
  app.enableShutdownHooks();
  const client: QuorateClient<ReturnType<typeof createHandlers>> = app.get(QuorateClient);
  console.log(await client.run('greet', 'Ada'));
  await app.close();
}
void main();
