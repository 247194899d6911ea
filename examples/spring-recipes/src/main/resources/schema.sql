create table payments (id varchar(64) primary key, amount int check (amount > 0));
create table processed_sales (id varchar(64) primary key);
create table stock (item varchar(64) primary key, quantity int);
insert into stock values ('tea', 10);
