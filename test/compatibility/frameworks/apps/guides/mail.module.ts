import { Module } from '@nestjs/common';

export class Mailer {
  readonly send: (email: string) => Promise<void> = require('./mail.mjs').sendMail;

  onModuleDestroy(): void {
    console.log('destroyed');
  }
}

@Module({ providers: [Mailer], exports: [Mailer] })
export class MailModule {}
