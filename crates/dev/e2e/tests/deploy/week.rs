//! Tests a week of routine work on an application with Debian's Django and PostgreSQL. Each chore must take one
//! command. The `browser` tests do the same work in the dashboard.

use skep_e2e::database::image;
use skep_e2e::shell::Shell;
use skep_e2e::{busybox_folder, copy_program};

use super::project::{DEPLOY, Project, has, swarm};

const COMPOSE: &str = r#"
x-app: &app
  image: django:debian
  init: true
  env_file: .env
  environment: {DJANGO_SETTINGS_MODULE: site_settings}
  working_dir: /app
  volumes: ['./app:/app:ro']
  depends_on: {migrate: {condition: service_completed_successfully}}
services:
  db:
    image: postgres:debian
    user: '1000'
    environment: {POSTGRES_PASSWORD: '${PASSWORD:?}', PGDATA: /data/db, PGHOST: /data}
    entrypoint: [postgres]
    stop_signal: INT
    healthcheck: {test: '/usr/lib/postgresql/*/bin/pg_isready', interval: 2s, start_period: 5m, start_interval: 1s}
    volumes: ['data:/data', './postgres:/bin/postgres:ro']
  migrate: {<<: *app, command: python3 -m django migrate, depends_on: {db: {condition: service_healthy}}}
  worker: {<<: *app, command: python3 -u -m django shell -c 'import site_urls; site_urls.work()', restart: always}
  web:
    <<: *app
    command: python3 -m django runserver --noreload 0.0.0.0:80
    healthcheck: {test: 'wget -qO- 127.0.0.1', interval: 5s, start_period: 5m, start_interval: 1s}
    labels: {skep.http: 'http://club.test'}
volumes: {data: }"#;

/// The entry point of the database. Only its socket needs no password, as in the official image.
const POSTGRES: &str = r#"#!/bin/sh -e
cd /usr/lib/postgresql/*/bin
[ -d $PGDATA ] || {
    echo $POSTGRES_PASSWORD | ./initdb -U postgres --locale C -E UTF8 --no-sync --wal-segsize 1 --pwfile /dev/stdin
    echo 'host all all all scram-sha-256' >>$PGDATA/pg_hba.conf
}
exec ./postgres -h '*' -k /data -c jit=off -c shared_buffers=8MB"#;

const SETTINGS: &str = "import os
SECRET_KEY = os.environ['PASSWORD']
ALLOWED_HOSTS = ['*']
ROOT_URLCONF = 'site_urls'
USE_I18N = USE_TZ = False
TIME_ZONE = None
INSTALLED_APPS = ['django.contrib.auth', 'django.contrib.contenttypes']
DATABASES = {'default': dict(
    ENGINE='django.db.backends.postgresql', HOST='db', NAME='postgres', USER='postgres', PASSWORD=SECRET_KEY)}";

const URLS: &str = "import os, time
from django.contrib.auth.models import User
from django.http import HttpRequest, HttpResponse
from django.urls import path

def members(_: HttpRequest) -> HttpResponse:
    names = ' '.join(user.username for user in User.objects.order_by('id'))
    return HttpResponse('first %s [%s]' % (os.environ['TITLE'], names))

def work() -> None:
    while True:
        for user in User.objects.filter(first_name=''):
            User.objects.filter(id=user.id).update(first_name='welcomed')
            print('welcomed', user.username)
        time.sleep(1)

urlpatterns = [path('', members)]";

/// Python, with the packages that Django needs.
fn django_archive(project: &Project<'_>) -> Vec<u8> {
    let root = busybox_folder();
    let python = "/usr/lib/$(readlink /usr/bin/python3)";
    let programs =
        format!("ls /usr/bin/python3 {python}/lib-dynload/_ssl* /usr/lib/python3/dist-packages/psycopg2/*.so");
    for program in project.sh(&programs).ok().lines() {
        copy_program(root.path(), program);
    }
    let root = root.path().display();
    project.exits(0, &format!(
        "packages=$(ls -d /usr/lib/python3/dist-packages/* | grep -E '/(django|asgiref|sqlparse|psycopg2|pytz)$')
         tar -c --exclude=LC_MESSAGES --exclude='config-3*' --exclude=gis {python} $packages /usr/share/zoneinfo | tar -xC {root}
         tar -cf ../django.tar -C {root} ."
    ));
    std::fs::read(project.path("../django.tar")).expect("the archive")
}

/// Writes the project, and gives the manager its images.
pub(crate) fn club(shell: &Shell) -> Project<'_> {
    let club = Project::new(shell, "club", COMPOSE);
    let variables = "PASSWORD=of-production\nTITLE=Club";
    for (file, text) in
        [("postgres", POSTGRES), ("app/site_settings.py", SETTINGS), ("app/site_urls.py", URLS), (".env", variables)]
    {
        club.write(file, text);
    }
    for (name, archive) in
        [(image::NAME, image::archive(&["bin/psql", "bin/pg_isready"])), ("django:debian", django_archive(&club))]
    {
        shell.lab.docker_with_input(1, &["import", "-", name], &archive).ok();
    }
    club
}

#[test]
fn every_chore_of_a_week_with_django_is_one_command() {
    let Some(shell) = swarm(1, 1) else { return };
    let club = club(&shell);
    let chore = |command: &str, page: &str| {
        club.exits(0, command);
        shell.soon("get club.test", page);
    };
    let add_admin = "web python3 -m django createsuperuser --noinput --email a@club.test --username";
    shell.change("docker node update --availability pause node2");
    chore(&format!("chmod +x postgres; {DEPLOY}"), "first Club []");
    chore(&format!("skep run {add_admin} ada"), "[ada]");
    shell.soon("skep logs -p club", "welcomed ada");
    chore("skep env set TITLE=Guild", "first Guild [ada]");
    chore("skep restart worker", "[ada]");
    chore("skep stop web", "aintenance");
    chore("skep start", "[ada]");
    club.edit("app/site_urls.py", "'first %s", "'second %s");
    chore(DEPLOY, "second Guild [ada]");
    chore("skep rollback", "first Guild [ada]");
    club.exits(
        0,
        "cd ..; mkdir target; skep backup-target set $PWD/target --schedule off; skep volume backup club_data",
    );

    club.exits(
        0,
        "skep preview enable --domain try.test --from-backup; skep env set --preview all PASSWORD=own TITLE=Trial",
    );
    has(&club.exits(0, &format!("{DEPLOY} --preview next")), &["begins with a copy of the backup of club_data"]);
    chore(&format!("skep run --preview next {add_admin} tester"), "first Guild [ada]");
    shell.soon("get next.try.test", "second Trial [ada tester]");
    chore("skep down --preview next", "[ada]");

    shell.change("docker node update --availability active node2");
    chore(&format!("skep exec {add_admin} mistake"), "[ada mistake]");
    chore("skep volume move club_data node2", "[ada mistake]");
    chore("skep volume restore club_data --force", "[ada]");
}
