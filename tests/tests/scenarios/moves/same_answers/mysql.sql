-- Statements, routines and rights that must answer the same before and after a move of MariaDB or MySQL.
set global max_sort_length = 2048, global innodb_lock_wait_timeout = 7, global default_week_format = 3
set global group_concat_max_len = 12, global max_prepared_stmt_count = 999
create table app.stock (id int primary key, n int not null)
insert into app.stock values (1, 10), (2, 20)
create table app.numbers (id int auto_increment primary key)
create table app.highest (n int primary key) select 0 n
-- Defaults that the catalogs round, or write in the way of one version or zone.
set time_zone = '+08:00', names utf8mb4
create table app.defaults (id int primary key, f float not null default 1234567.5,
    b binary(14) not null default '19700101000000', v varbinary(9) default x'ff0027',
    t timestamp not null default '1970-01-01 08:00:01', e varchar(5) charset utf8mb4 default '😀')
mariadb> create table app.blobs (id int primary key, b blob default 'ab', c tinyblob default x'ff00')
set time_zone = default
create table app.parent (id int primary key, code int, key (code))
create table app.child (id int primary key, parent int,
    foreign key (parent) references app.parent (id) on delete cascade)
insert into app.parent values (1, 1), (2, 1)
insert into app.child values (1, 1), (2, 2)
create definer = shop trigger app.checks before insert on app.stock for each row set new.n = abs(new.n)
create definer = shop view app.totals as select sum(n) total from app.stock
create definer = shop function app.hidden() returns int reads sql data return (select max(n) from app.stock)
create definer = shop function app.open() returns int reads sql data sql security invoker
    return (select max(n) from app.stock)
-- A routine that is older than the collation of its database.
create database older charset latin1
use older
create function size(t varchar(9)) returns int deterministic return length(t)
alter database older charset utf8mb4
use app
grant execute on older.* to shop
-- Rights, also through nested roles.
create user clerk identified by 'well-known', guest identified by 'well-known'
create role reads_stock, team
grant select on app.stock to reads_stock
grant reads_stock to team
grant team to clerk
mariadb> set default role team for clerk
mysql> set default role team to clerk
grant select on app.totals to guest
grant select (id) on app.parent to guest
grant execute on app.* to guest
grant select on app.child to clerk
mysql> create role auditors
mysql> grant select on app.child to auditors
mysql> set global mandatory_roles = 'auditors'
mariadb> grant set user on *.* to shop
mysql> grant set_user_id on *.* to shop
-- workload
-- An update after a read.
a shop app: begin
a shop app: select n from stock where id = 1
b shop app: update stock set n = n - 1 where id = 1
a shop app: update stock set n = n + 1 where id = 1
a shop app: commit
a shop app: select id, n from stock order by id
a shop app: select @@max_sort_length, @@innodb_lock_wait_timeout, @@max_prepared_stmt_count, @@sql_mode
a shop app: select week('2021-01-03'), group_concat(repeat('x', n) order by id), 1 / 3 from stock
a shop app: begin
a shop app: insert into defaults (id) values (1)
a shop app: select f * 1e0, hex(b), hex(v), unix_timestamp(t), hex(e) from defaults
a shop app: insert into stock values (3, -5)
a shop app: select n from stock where id = 3
!a shop app: insert into stock values (4, null)
!a shop app: insert into child values (3, 9)
a shop app: delete from parent where id = 1
a shop app: select id from child
a shop app: rollback
a shop app: select older.size(_utf8mb4 x'c3b6')
-- New tables get the same collations, and may have the same keys.
a shop app: create table fresh (a varchar(9), b varchar(9) charset utf8mb4, code int,
    foreign key (code) references parent (code))
a shop app: select column_name, collation_name from information_schema.columns
    where table_schema = 'app' and table_name = 'fresh' order by ordinal_position
a shop app: drop table fresh
a shop app: create definer = guest view of_guest as select 1
a shop app: drop view of_guest
c clerk app: select count(*) from stock
!c clerk app: delete from stock
g guest app: select total from totals
g guest app: select id from parent order by id
!g guest app: select code from parent
g guest app: select hidden()
!g guest app: select app.open()
-- A mandatory role is not active by itself.
!g guest app: select id from child
-- A number that was rolled back is not given out again.
n shop app: begin
n shop app: insert into numbers values ()
n shop app: rollback
n shop app: select last_insert_id() > n from highest
n shop app: update highest set n = last_insert_id()
