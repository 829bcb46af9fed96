create table outbox (
  position bigint generated always as identity primary key,
  task_id text not null,
  order_key text not null, -- the task's queue and group
  task bytea not null,
  error text, -- why the last submit was rejected
  set_aside boolean not null default false
);
